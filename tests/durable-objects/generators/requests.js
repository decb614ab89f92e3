// Generates a client's request, and what the Worker and an object do with it and with its response.
// `programs/generated/requests.js` interprets the plan.

import { once } from "node:events";
import { request } from "node:http";
import { buffer } from "node:stream/consumers";

import { BODIES, READERS, describeBytes, describeHeaders } from "../programs/generated/messages.js";
import { Random } from "./random.js";

const METHODS = ["GET", "GET", "POST", "POST", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "HEAD", "PROPFIND"];
const ODD_METHODS = ["post", "patch", "purge", "TRACE", "BREW", "no token"];
const SEGMENTS = ["a", "", "..", "%2e", "%2F", "%C3%A9", "%FF", "a;b=c", "@:~", "[x]|^", "'"];
const QUERIES = ["", "", "?", "?a=1&a=2", "?q=a+b%20c", "?x=%zz&=&y", "?'[]{}"];
const ORIGINS = ["https://object", "http://object:80", "https://OBJECT:8443", "https://bücher.example", "http://[::1]", "https://user:secret@object"];
const URL_ENDINGS = ["", "", "#fragment", " é"];
const HEADER_NAMES = ["x-a", "X-A", "x-b", "accept", "authorization", "cookie", "set-cookie", "Set-Cookie", "cache-control", "content-language", "etag"];
const HEADER_VALUES = ["1", "two, three", "a=1; Expires=Wed, 21 Oct 2099 07:28:00 GMT", " padded\t", "a\tb", '"quoted"', "é", "€😀"];
const INVALID_HEADERS = [["bad name", "1"], ["x-a", "line\nbreak"], ["x-a", "\0"]];
const CONTENT_TYPES = ["application/json", "Text/Plain; Charset=UTF-8", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b", 'a/b; c="d e"', "nonsense"];
const STATUSES = [200, 200, 201, 204, 205, 206, 299, 301, 304, 400, 404, 418, 429, 500, 503, 599];
const ODD_STATUSES = [0, 101, 199, 600, "404", 201.5];
const REDIRECTS = [301, 302, 303, 307, 308];
/** After the others, workerd clones the used body as an empty one. Shardloom throws, as the standard requires. */
const LOCKING_READERS = Object.keys(READERS).filter((reader) => reader !== "iterator" && reader !== "decoder");
const MULTIPART = '--b\r\nContent-Disposition: form-data; name="a"\r\n\r\né\n\r\n--b\r\nContent-Disposition: form-data; name="f"; filename="f.txt"\r\n\r\nfile\r\n--b--\r\n';
/** A node hides `transfer-encoding`, and may add a length. Either header gives a later request an empty body instead of none. */
const REMOVE_FRAMING = [["copyRequest"], ["header", "delete", "transfer-encoding", ""], ["header", "delete", "content-length", ""]];
const LARGE = "large ".repeat(20_000);
/** Each has a content type, and its content in Latin-1. */
const CLIENT_BODIES = [
  [undefined, ""],
  ["text/plain", "plain"],
  ["application/json", '{"a":[1,null]}'],
  ["application/json", '\xef\xbb\xbf{"mark":true}'],
  ["application/x-www-form-urlencoded", "a=1&a=%C3%A9&b+c=&d"],
  ["multipart/form-data; boundary=b", Buffer.from(MULTIPART).toString("latin1")],
  ["application/octet-stream", "\0\n\xff\xc3"],
  [undefined, LARGE],
];

/** HTTP forbids repeating these, and the servers combine them differently. */
const isAllowed = ([name], index, headers) => !["authorization", "cookie"].includes(name) || headers.findIndex(([other]) => other === name) === index;

/** workerd's server leaves a URL as the client has written it, and a node normalizes it. */
const asBrowserSends = (target) => new URL(`http://host${target}`).href.slice("http://host".length).replaceAll("^", "%5E");

class Generator extends Random {
  #target = () => `/${this.several(3, () => this.pick(SEGMENTS)).join("/")}${this.pick(QUERIES)}`;
  #url = () => (this.oneIn(30) ? "/relative" : this.pick(ORIGINS) + this.#target() + this.pick(URL_ENDINGS));
  #body = () => this.pick(Object.keys(BODIES));
  /** workerd drops an empty value of a well-known header. */
  #validHeader = () => (this.oneIn(12) ? ["x-a", ""] : [this.pick(HEADER_NAMES), this.pick(HEADER_VALUES)]);

  #header = () => {
    if (this.oneIn(30)) return this.pick(INVALID_HEADERS);
    return this.oneIn(6) ? ["content-type", this.pick(CONTENT_TYPES)] : this.#validHeader();
  };

  #headers = () => [this.pick(["pairs", "record", "instance"]), this.several(4, this.#header)];

  #requestInit() {
    const method = this.pick(this.oneIn(6) ? ODD_METHODS : METHODS);
    const rare = { cache: this.pick(["no-store", "no-cache", "force-cache"]), credentials: "include", mode: this.pick(["no-cors", "navigate"]) };
    const redirect = this.pick(["follow", "follow", "manual", "error"]);
    return { ...this.someFields(2, { method, headers: this.#headers(), body: this.#body() }), ...this.someFields(4, { redirect }), ...this.someFields(12, rare) };
  }

  #responseInit() {
    const status = this.pick(this.oneIn(12) ? ODD_STATUSES : STATUSES);
    return { ...this.someFields(2, { status, headers: this.#headers() }), ...this.someFields(5, { statusText: this.pick(["", "Custom", "€", "a\nb"]) }) };
  }

  #response = () => this.either(
    () => ["response", this.#body(), this.#responseInit()],
    () => ["response", this.#body(), this.#responseInit()],
    () => ["json", this.pick([null, "é", { a: [1] }]), this.#responseInit()],
    () => (this.oneIn(2) ? ["redirect", this.#url(), this.pick([...REDIRECTS, 200])] : ["response", "null", this.#responseInit()]),
  );

  #common = () => this.either(
    () => ["inspect"],
    () => ["header", this.pick(["set", "append", "append", "delete", "get", "has"]), ...this.#header()],
    () => ["readClone", this.pick(Object.keys(READERS))],
    () => (this.oneIn(3) ? ["read", this.pick(LOCKING_READERS)] : ["clone"]),
  );

  #onRequest = () => (this.oneIn(2) ? this.#common() : this.either(
    () => ["copyRequest", this.oneIn(3) ? undefined : this.#requestInit()],
    () => ["moveRequest", this.#url()],
    () => ["request", this.#url(), this.#requestInit()],
  ));

  #onResponse = () => (this.oneIn(2) ? this.#common() : this.either(
    () => ["copyResponse"],
    () => ["copyResponse"],
    () => ["rewrap", this.#responseInit()],
    () => ["replaceBody", this.#body()],
    () => ["transform"],
  ));

  /** What an object does with one request. It can pass the request to another object. */
  #visit(depth) {
    const answer = this.either(
      () => ["create", this.#response()],
      () => ["create", this.#response()],
      () => ["echo"],
      () => (depth < 2 ? ["forward", this.#hop(depth + 1)] : ["echo"]),
    );
    return { request: [["inspect"], ...this.several(2, this.#onRequest)], answer, response: this.several(2, this.#onResponse) };
  }

  #hop(depth) {
    const redirect = () => [this.pick(REDIRECTS), this.pick(["/next?a#b", "next", "https://other/é", "http://[", null])];
    const redirects = this.oneIn(4) ? [redirect(), ...this.several(1, redirect)] : [];
    // A received request does not follow redirects, and its body cannot be sent again.
    const following = { redirect: "follow", ...(this.oneIn(2) && { method: this.pick(["POST", "PUT"]), body: this.#body() }) };
    const init = redirects.length > 0 && !this.oneIn(4) ? following : this.oneIn(4) ? this.#requestInit() : undefined;
    return { init, redirects, visit: this.#visit(depth) };
  }

  exchange() {
    const method = this.pick(METHODS);
    const [type, body] = method === "GET" || method === "HEAD" ? [] : this.pick(CLIENT_BODIES);
    const headers = [...this.several(4, this.#validHeader).filter(isAllowed), ...(type ? [["Content-Type", type]] : [])];
    // workerd resets a connection that has unread data, and the client can lose the response.
    const draining = body === LARGE ? [["readClone", "bytes"]] : [];
    const isChunked = Boolean(body) && this.oneIn(4);
    const plan = {
      request: [["inspect"], ...draining, ...(isChunked ? REMOVE_FRAMING : []), ...this.several(3, this.#onRequest)],
      answer: ["forward", this.#hop(1)],
      response: [["inspect"], ...this.several(3, this.#onResponse)],
    };
    return { client: { method, target: asBrowserSends(this.#target()), headers, body, isChunked }, plan };
  }
}

export const generateExchange = (seed) => new Generator(seed).exchange();

const withoutLengths = (notes) => JSON.parse(JSON.stringify(notes), (_, value) => (Array.isArray(value) ? value.filter((item) => typeof item !== "string" || !item.startsWith("content-length:")) : value));
const toLatin1 = (text) => Buffer.from(text).toString("latin1");
const fromLatin1 = (text) => Buffer.from(text, "latin1").toString();

/** @param {import("../endpoint.js").Endpoint} endpoint */
export async function performExchange(endpoint, name, { client: { method, target, headers, body, isChunked }, plan }) {
  await endpoint.json(`/requests/${name}/prepare`, plan);
  const framing = body === undefined ? [] : [isChunked ? ["transfer-encoding", "chunked"] : ["content-length", `${body.length}`]];
  const lines = [["host", endpoint.host], ["x-exchange", name], ...framing, ...headers].flat().map(toLatin1);
  const sent = request(`http://${endpoint.address}`, { method, path: target, headers: lines, agent: false });
  const [response] = await once(sent.end(Buffer.from(body ?? "", "latin1")), "response");
  const fields = { ...response.headersDistinct };
  // Each server chooses its own framing.
  delete fields["content-length"];
  // A node marks a body without a type as text.
  if (fields["x-content-type-options"]) for (const key of ["content-type", "x-content-type-options"]) delete fields[key];
  const received = Object.entries(fields).flatMap(([key, values]) => (key === "set-cookie" ? values : [values.join(", ")]).map((value) => [key, fromLatin1(value)]));
  const bytes = await buffer(response);
  const notes = await endpoint.json(`/requests/${name}/notes`, null);
  return {
    status: response.statusCode,
    headers: describeHeaders(received.sort(([one], [other]) => one.localeCompare(other))),
    body: describeBytes(bytes),
    // A node that has buffered a chunked body reports its length.
    notes: isChunked ? withoutLengths(notes) : notes,
  };
}
