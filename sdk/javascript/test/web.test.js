// What the SDK brings of the web, held against what Node.js has of it: `npm test`.

import assert from "node:assert/strict";
import { test } from "node:test";

import { TAKE_PARTS } from "../src/chunks.js";
import { serveFetch } from "../src/fetch.js";
import { incomingRequest } from "../src/incoming-request.js";
import { console as ownConsole } from "../src/web/console.js";
import { crypto as ownCrypto } from "../src/web/crypto.js";
import { Headers as OwnHeaders } from "../src/web/headers.js";
import { Request as OwnRequest } from "../src/web/request.js";
import { Response as OwnResponse } from "../src/web/response.js";
import { ReadableStream as OwnStream } from "../src/web/streams.js";
import { TextDecoder as OwnDecoder, TextEncoder as OwnEncoder } from "../src/web/text.js";
import { URL as OwnURL, URLSearchParams as OwnParams } from "../src/web/url.js";
import * as http from "../src/http.js";
import { serve } from "../src/index.js";
import { world } from "../testing/world.js";
import { randomOf } from "./random.js";

const both = (own, nodes) => [own, nodes];

test("bytes become the text that Node.js makes of them, whole or in parts", () => {
  const samples = ["é😀\ufeff", "\ufeffa"].map((text) => new TextEncoder().encode(text));
  samples.push(Uint8Array.of(0xe2, 0x82, 0x41, 0xf0, 0x9f, 0x98, 0xff, 0xed, 0xa0, 0x80, 0xc0, 0xaf, 0xe2));
  for (const bytes of samples) {
    for (let cut = 0; cut <= bytes.length; cut++) {
      const [own, nodes] = both(OwnDecoder, TextDecoder).map((Decoder) => {
        const decoder = new Decoder();
        return decoder.decode(bytes.subarray(0, cut), { stream: true }) + decoder.decode(bytes.subarray(cut));
      });
      assert.equal(own, nodes, `${bytes} cut at ${cut}`);
    }
  }
  assert.throws(() => new OwnDecoder("utf-8", { fatal: true }).decode(Uint8Array.of(0xff)), TypeError);
  assert.deepEqual(new OwnEncoder().encodeInto("aé😀", new Uint8Array(4)), new TextEncoder().encodeInto("aé😀", new Uint8Array(4)));
});

test("headers are read as Node.js reads them", () => {
  const pairs = [["B", " 2 "], ["a", "1"], ["b", "3"], ["set-cookie", "x=1"], ["Set-Cookie", "y=2"]];
  const [own, nodes] = both(OwnHeaders, Headers).map((Kind) => {
    const headers = new Kind(pairs);
    const first = [...headers];
    headers.set("B", "4");
    headers.delete("a");
    return [first, [...headers], headers.get("b"), headers.get("none"), headers.getSetCookie(), new Kind({ "X-A": 1 }).get("x-a")];
  });
  assert.deepEqual(own, nodes);
  assert.throws(() => new OwnHeaders({ "a b": "c" }), TypeError);
});

test("requests and responses do what those of Node.js do", async () => {
  const seen = async (AnyRequest, AnyResponse, AnyURL, AnyParams) => {
    const request = new AnyRequest(new AnyURL("/a b?c=ü", "https://x.example"), { method: "post", body: "é" });
    const copy = request.clone();
    const once = new AnyResponse(new AnyResponse("streamed").body, { status: 201, headers: [["x-a", "1"]] });
    return [
      [request.method, request.url, await request.text(), request.bodyUsed, await copy.text()],
      [once.status, once.ok, [...once.headers], await once.text()],
      [await AnyResponse.json({ a: 1 }).json(), AnyResponse.json(1).headers.get("content-type")],
      await request.text().catch((error) => error.constructor.name),
      [...(await new AnyResponse(new AnyParams("a=1&b=%C3%BC")).formData())].length,
    ];
  };
  assert.deepEqual(await seen(OwnRequest, OwnResponse, OwnURL, OwnParams), await seen(Request, Response, URL, URLSearchParams));
});

test("a random UUID is one, and the console writes into the log", () => {
  assert.match(ownCrypto.randomUUID(), /^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  world.reset();
  ownConsole.warn("a", { b: 1 }, undefined);
  assert.deepEqual(world.logged, [{ level: "warn", context: "console", message: 'a {"b":1} undefined' }]);
});

test("what a guest has not is missing in its tests, too, and is there again after them", () => {
  world.reset();
  const identical = serve(() => String([Request === OwnRequest, URL === OwnURL, typeof setTimeout(() => {}, 1).close().toJSON()]));
  assert.equal(world.call(identical, "key").text, "true,true,number");
  assert.deepEqual([Request === OwnRequest, URL === OwnURL], [false, false]);
  const zoned = serve(() => new Date(0).toLocaleString("en", { dayPeriod: "long" }));
  assert.throws(() => world.call(zoned, "key"), /does not support the option dayPeriod/);
  clearTimeout(setTimeout(() => {}, 1));
  assert.match(new Date(0).toLocaleString("en", { dayPeriod: "long" }), /night|morning/);
});

test("a framework over fetch answers", async () => {
  const { Hono } = await import("hono");
  const app = new Hono();
  app.get("/:name", (c) => c.json({ name: c.req.param("name"), q: c.req.query("q") }, 201));
  world.reset();
  const answered = await world.request(serveFetch(app.fetch), "GET", "/ada?q=1");
  assert.deepEqual([answered.status, answered.text], [201, '{"name":"ada","q":"1"}']);
});

test("forms are exchanged with Node.js as multipart", async () => {
  const entries = (form) => Promise.all([...form].map(async ([name, value]) => [name, value.name, value.type, (await value.text?.()) ?? value]));
  const sent = new FormData();
  sent.append('a"\r\nb', "é\r\n--");
  sent.append("file", new Blob(["\r\n\r\n"], { type: "a/b" }), "é.bin");
  const convert = async (from, To) => new To(await from.arrayBuffer(), { headers: [...from.headers] });
  const own = await (await convert(new Response(sent), OwnResponse)).formData();
  assert.deepEqual(await entries(own), await entries(sent));
  assert.deepEqual(await entries(await (await convert(new OwnResponse(own), Response)).formData()), await entries(sent));
  const cut = new OwnResponse("--b\r\n\r\n", { headers: { "content-type": "multipart/form-data; boundary=b" } });
  await assert.rejects(cut.formData(), /the closing boundary is missing/);
});

test("a binary multipart body may have a preamble", async () => {
  for (const preamble of ["", "\r\n", "--a\r\n", "text\r\n"]) {
    const body = Buffer.from(`${preamble}--b\r\nContent-Disposition: form-data; name="f"; filename="f"\r\n\r\n\xff\r\n--b--`, "latin1");
    const form = await new OwnResponse(body, { headers: { "content-type": "multipart/form-data; boundary=b" } }).formData();
    assert.deepEqual([...(await form.get("f").bytes())], [0xff]);
  }
});

test("multipart names may have backslashes or a character set", async () => {
  async function namesOf(parameters) {
    const body = `--b\r\nContent-Disposition: form-data; ${parameters}\r\n\r\nvalue\r\n--b--`;
    const [[name, value]] = await new OwnResponse(body, { headers: { "content-type": "multipart/form-data; boundary=b" } }).formData();
    return [name, value.name];
  }
  assert.deepEqual(await namesOf(String.raw`name="a\"; filename=\"b"`), ['a"; filename="b', undefined]);
  assert.deepEqual(await namesOf(String.raw`name="a\"; filename="C:\b\"`), ["a\\", "C:\\b\\"]);
  assert.deepEqual(await namesOf("name*=utf-8'de'%C3%A4%; filename*=ISO-8859-1''%A3%20b"), ["ä%", "£ b"]);
  await assert.rejects(namesOf("name=a; filename*=koi8-r''%C1"), /filename\* is neither UTF-8 nor ISO-8859-1/);
});

test("generated multipart forms keep their text and bytes", async () => {
  const { below, chance, pick } = randomOf(1);
  const text = () => Array.from({ length: below(5) }, () => pick(["a", "é", "😀", "\r\n", "--", '"', ";", " ", "\ufeff"])).join("");
  const describe = (form) => Promise.all([...form].map(async ([name, value]) => [name, typeof value === "string" ? value : [value.name, await value.arrayBuffer()]]));
  for (let round = 0; round < 100; round++) {
    const form = new FormData();
    for (let count = below(4); count >= 0; count--) form.append(text(), chance(0.6) ? text() : new File([pick([text(), Uint8Array.of(0xff, 13, 10)])], `f${text()}`));
    const sent = new Response(form);
    const received = new OwnResponse(await sent.arrayBuffer(), { headers: [...sent.headers] });
    assert.deepEqual(await describe(await received.formData()), await describe(form));
  }
});

test("the SDK's Response accepts Headers and streams", async () => {
  const handler = http.serve(() => new http.Response(new Blob(["a", "b"]).stream(), { headers: new Headers({ "x-a": "1" }) }));
  const { headers, text } = await world.request(handler, "GET", "/key");
  assert.deepEqual([headers, text], [[["x-a", "1"]], "ab"]);
});

test("waitUntil can feed the response body, and its failures are logged", async () => {
  world.reset();
  world.config = { WORD: "tea" };
  const handler = serveFetch((_, env, { waitUntil }) => {
    const { readable, writable } = new TransformStream();
    waitUntil(new Blob([env.WORD]).stream().pipeTo(writable));
    waitUntil(new Promise((_, reject) => setTimeout(reject, 1000, new Error("late"))));
    return new Response(readable);
  });
  assert.equal((await world.request(handler, "GET", "/key")).text, "tea");
  assert.match(world.logged[0].message, /^a waitUntil task failed: Error: late/);
});

test("the bytes of a response are not shared with its clone", async () => {
  const response = new OwnResponse("a");
  const clone = response.clone();
  (await response.bytes()).fill(0);
  assert.equal(await clone.text(), "a");
});

test("an incoming request has a normalized URL, and a body only if one was sent", async () => {
  const receive = (method, target, ...bytes) => incomingRequest({ method, origin: "https://Shop.example:443", target, headers: [] }, Uint8Array.from(bytes));
  assert.equal(receive("GET", "/public/%2e%2e/a'?b='").clone().url, "https://shop.example/a'?b=%27");
  assert.deepEqual([receive("DELETE", "/").body, receive("GET", "/", 0x61).body, await receive("POST", "/", 0x61).text()], [null, null, "a"]);
});

test("a response is sent without hop-by-hop headers, and without a length that may be stale", () => {
  const headers = { "content-length": "2", connection: "close", "content-type": "a/b" };
  const lengthOf = (body) => new Map(new OwnResponse(body, { headers })[TAKE_PARTS]().headers).get("content-length");
  assert.deepEqual(new OwnResponse("changed", { headers })[TAKE_PARTS](), { status: 200, headers: [["content-type", "a/b"]], body: "changed" });
  assert.deepEqual([new Uint8Array(3), new OwnResponse("abc").body, new Uint8Array(2), null].map(lengthOf), [undefined, undefined, "2", "2"]);
  const upstream = new OwnResponse(new OwnStream(), { headers });
  const forwarded = [upstream.body, new OwnStream()].map((stream) => new OwnResponse(stream, upstream).headers.get("content-length"));
  assert.deepEqual(forwarded, ["2", null]);
});

test("as on workerd, a 204 response accepts an empty body, and Response.json accepts undefined", async () => {
  for (const body of ["", new Uint8Array()]) {
    const response = new OwnResponse(body, { status: 204 });
    assert.deepEqual([response.body, [...response.headers]], [null, []]);
  }
  assert.throws(() => new OwnResponse("a", { status: 204 }), TypeError);
  assert.equal(await OwnResponse.json(undefined).text(), "undefined");
});

test("generated uses of bodies and their streams agree with Node.js", async () => {
  const actions = [
    ({ responses, index }) => responses[index].text(),
    ({ responses, index }) => responses.push(responses[index].clone()),
    ({ responses, index, Class }) => responses.push(new Class(responses[index].body, responses[index])),
    ({ responses, index }) => responses[index].body.locked,
    ({ responses, index }) => responses[index].body.getReader().releaseLock(),
    async ({ responses, index }) => (await responses[index].body.getReader().read()).value?.[0],
    async ({ responses, index }) => [...((await responses[index].body.getReader({ mode: "byob" }).read(new Uint8Array(2))).value ?? [])],
    ({ responses, index }) => responses[index].bodyUsed,
  ];
  for (let seed = 1; seed <= 300; seed++) {
    const [own, nodes] = await Promise.all(both(OwnResponse, Response).map(async (Class) => {
      const random = randomOf(seed).below;
      const responses = [new Class(seed % 2 === 0 ? "\ufeffé\ud800" : Uint8Array.of(0x61, 0xff))];
      const results = [];
      for (let step = 0; step < 6; step++) {
        const choice = random(actions.length);
        const result = Promise.resolve({ responses, index: random(responses.length), Class }).then(actions[choice]);
        results.push([choice, await result.catch((error) => error.name)]);
      }
      return results;
    }));
    assert.deepEqual(own, nodes, `seed ${seed}`);
  }
});
