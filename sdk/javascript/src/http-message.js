// A request as a handler gets it, and the response that it makes.

import { decode } from "#engine";

import { bytesOf } from "./bytes.js";
import { headerPairs } from "./header-pairs.js";
import { HttpError } from "./http-error.js";
import { parameterOf } from "./parameters.js";
import { askerOf, frameOf, senderOf, socketOf } from "./sender.js";

/** One request, with its body. */
export class Request {
  /** `headers` are pairs, their names in lower case; `target` is the path, and the query behind a question mark. */
  constructor({ method, target, headers, body, scheme = "http", authority = "" }) {
    const mark = target.indexOf("?");
    this.method = method;
    this.path = mark < 0 ? target : target.slice(0, mark);
    this.queryText = mark < 0 ? "" : target.slice(mark + 1);
    this.headers = headers;
    this.body = body;
    this.scheme = scheme;
    this.authority = authority;
  }

  /** The parts of the path between its slashes, decoded: `["a", "b c"]` of `/a/b%20c`. */
  get segments() {
    return this.path.split("/").slice(1).map((part) => decoded(part, "the path"));
  }

  /** The first parameter of the query that has this name; undefined where there is none. */
  query(name) {
    return parameterOf(this.queryText, name, () => new HttpError(400, "the query must be percent-encoded UTF-8"));
  }

  /** The first header of a name; undefined where there is none. */
  header(name) {
    const lower = name.toLowerCase();
    return this.headers.find(([other]) => other === lower)?.[1];
  }

  /** The first cookie of a name, without its quotes; undefined where there is none. */
  cookie(name) {
    for (const [header, line] of this.headers) {
      if (header !== "cookie") continue;
      for (const pair of line.split(";")) {
        const [given, value] = split(pair, "=");
        if (given.trim() === name) return value.trim().replace(/^"(.*)"$/, "$1");
      }
    }
    return undefined;
  }

  /** The workload and the key whose message this is; undefined where it is none. */
  get sender() {
    return senderOf(this.headers);
  }

  /** The workload and the key whose question this is; neither where all objects are asked. */
  get asker() {
    return askerOf(this.headers);
  }

  /** The id of the socket whose message, or whose end, this is. */
  get socket() {
    return socketOf(this.headers);
  }

  /** The frame type of the WebSocket message that this request delivers. */
  get frame() {
    return frameOf(this.headers);
  }

  /** The body as text. */
  text() {
    const text = decode(this.body);
    if (text === undefined) throw new HttpError(400, "the body must be UTF-8");
    return text;
  }

  /** The body as the JSON value that it is. */
  json() {
    const text = this.text();
    try {
      return JSON.parse(text);
    } catch (error) {
      throw new HttpError(400, `the body must be JSON: ${error.message}`);
    }
  }
}

/** One response, as of fetch: text, bytes, a stream of bytes, or nothing for a body. */
export class Response {
  constructor(body = null, { status = 200, headers = {} } = {}) {
    this.status = status;
    this.headers = headerPairs(headers);
    this.body = body === null ? new Uint8Array() : body[Symbol.asyncIterator] ? body : bytesOf(body);
    if (typeof body === "string") this.#name("text/plain; charset=utf-8");
  }

  /** A response of JSON. */
  static json(value, init) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
    const response = new Response(bytesOf(text), init);
    response.#name("application/json");
    return response;
  }

  /** Names the type of the body, unless the headers do. */
  #name(type) {
    if (!this.headers.some(([name]) => name.toLowerCase() === "content-type")) this.headers.push(["content-type", type]);
  }
}

function split(text, mark) {
  const at = text.indexOf(mark);
  return at < 0 ? [text, ""] : [text.slice(0, at), text.slice(at + mark.length)];
}

function decoded(text, what) {
  try {
    return decodeURIComponent(text);
  } catch {
    throw new HttpError(400, `${what} must be percent-encoded UTF-8`);
  }
}
