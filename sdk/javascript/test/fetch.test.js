// `fetch` in tests, where other hosts answer what the test says. `cluster.test.js` has it on a cluster.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { gzipSync } from "node:zlib";

import { serve as serveHttp } from "../src/http.js";
import { incomingRequest } from "../src/incoming-request.js";
import { serve } from "../src/index.js";
import { world } from "../testing/world.js";
import sender from "./deployed/sender.ts";

const API = "https://api.example.com/a";

beforeEach(() => world.reset());

async function sent(url, more = {}) {
  const { status, text } = await world.request(sender, "POST", "/key", { body: JSON.stringify({ urls: [url], ...more }) });
  return status === 200 ? JSON.parse(text)[0] : `${status} ${text}`;
}

test("queued requests are sent in order, unless they are aborted", async () => {
  const urls = Array.from({ length: 300 }, (_, index) => `${API}?${index}`);
  for (const url of urls) world.answers(url, { body: "ok", delay: 1000 });
  const handler = serve(async () => {
    const texts = urls.map(async (url) => (await fetch(url)).text());
    const aborted = await fetch(API, { signal: AbortSignal.timeout(1) }).catch((error) => error.name);
    return `${aborted} ${(await Promise.all(texts)).join("").length}`;
  });
  assert.equal((await world.call(handler, "key")).text, "TimeoutError 600");
  assert.deepEqual(world.fetched().map(({ url }) => url), urls);
});

test("a host answers what the test says, and the test sees what was sent", async () => {
  world.answers(API, { status: 404, json: { sold: false } });
  assert.deepEqual(await sent(API, { init: { method: "POST", body: "tea" } }), { status: 404, url: API, redirected: false, text: '{"sold":false}' });
  const [{ method, url, text, headers }] = world.fetched();
  assert.deepEqual([method, url, text, new Map(headers).get("content-length")], ["POST", API, "tea", "3"]);
});

test("a request that the test has not foreseen fails it, also where the handler catches all", async () => {
  const handler = serveHttp(() => fetch(API).then(() => "sent", () => "caught"));
  await assert.rejects(world.request(handler, "GET", "/key"), /no mock response for https:\/\/api.example.com\/a:/);
});

test("a host without a grant gets nothing, and the error names the grant", async () => {
  world.answers(API);
  for (const grant of ["http:example.com", "http:api.example.com:80", "call:api.example.com"]) {
    world.grants = [grant];
    assert.match(await sent(API), /^502 .*HTTP-request-denied.*--grant http:api.example.com,/);
  }
  assert.deepEqual(world.fetched(), []);
  world.grants = ["http:api.example.com:443"];
  assert.equal((await sent(API)).status, 200);
});

test("wildcard grants cover only public hosts, also after a redirect", async () => {
  world.answers(API);
  for (const grant of ["http:public", "http:public:443", "http:*.example.com", "http:*.COM.:443"]) {
    world.grants = [grant];
    assert.equal((await sent(API)).status, 200, grant);
  }
  for (const grant of ["http:public.", "http:public:80", "http:*.api.example.com", "http:*.ample.com"]) {
    world.grants = [grant];
    assert.match(await sent(API), /HTTP-request-denied.*http:public/, grant);
  }
  world.grants = ["http:public"];
  for (const host of ["localhost.", "a.localhost", "0x7f.1", "10.0.0.1", "[::1]", "[::ffff:10.0.0.1]", "[64:ff9b::127.0.0.1]", "[2002:7f00:1::]"]) {
    world.answers(API, { status: 307, headers: { location: `http://${host}/` } });
    assert.match(await sent(API), /destination-IP-prohibited.*http:public/, host);
  }
  world.grants = ["http:public", "http:localhost:8025"];
  world.answers("http://localhost:8025/");
  assert.equal((await sent("http://localhost:8025/")).status, 200);
});

test("a redirect keeps the body or drops it as its status says, and tells another host no token", async () => {
  world.answers(API, { status: 307, headers: { location: "/b" } });
  world.answers("https://api.example.com/b", { status: 302, headers: { location: "https://other.example/" } });
  world.answers("https://other.example/");
  await sent(API, { init: { method: "POST", body: "tea", headers: { authorization: "secret" } } });
  const seen = world.fetched().map(({ method, text, headers }) => [method, text, new Map(headers).get("authorization")]);
  assert.deepEqual(seen, [["POST", "tea", "secret"], ["POST", "tea", "secret"], ["GET", "", undefined]]);
  assert.equal((await sent(API, { init: { redirect: "manual" } })).status, 307);
  world.answers(API, { status: 302, headers: { location: API } });
  assert.match(await sent(API), /redirected more than 20 times/);
});

test("what is no whole response is an error", async () => {
  world.answers(API, { error: "connection-timeout" });
  assert.match(await sent(API), /^502 Failed to fetch \(https:\/\/api.example.com: connection-timeout\)/);
  assert.equal(await sent(API, { timeout: 5 }), "504 too late");
  world.answers(API, { body: "half", error: "HTTP-response-incomplete" });
  assert.match(await sent(API), /^502 .*: HTTP-response-incomplete\)/);
  world.answers(API, { body: "packed", headers: { "content-encoding": "gzip" } });
  assert.match(await sent(API), /^502 .*\(HTTP-response-content-coding\)/);
});

test("a compressed response is decompressed", async () => {
  const packed = gzipSync("tea".repeat(100));
  world.answers(API, { body: [packed.subarray(0, 12), packed.subarray(12)], headers: { "content-encoding": "gzip" } });
  assert.equal((await sent(API)).text, "tea".repeat(100));
});

test("the cache mode adds headers that the request lacks", async () => {
  world.answers(API);
  for (const init of [{}, { cache: "no-store" }, { cache: "no-cache" }, { cache: "reload", headers: { "cache-control": "own" } }]) await sent(API, { init });
  assert.deepEqual(world.fetched().map(({ headers }) => new Map(headers).get("cache-control")), [undefined, "no-cache", "max-age=0", "own"]);
});

test("a data URL needs no host", async () => {
  assert.equal((await sent("data:text/plain;base64,w6k=")).text, "é");
});

test("a shard handler reads chunks as they arrive on the call's clock", async () => {
  world.answers(API, { body: ["a", "b"], delay: 500 });
  const handler = serve(async (request) => {
    const [start, times] = [Date.now(), []];
    const response = await fetch(API, { signal: AbortSignal.timeout(request.json()) });
    for await (const chunk of response.body) times.push(`${String.fromCharCode(...chunk)} ${Date.now() - start}`);
    return times.join();
  });
  assert.equal((await world.call(handler, "key", "", "2000")).text, "a 500,b 1000");
  await assert.rejects(world.call(handler, "key", "", "700"), { name: "TimeoutError" });
});

test("fetch never asks for a coding that it cannot decode", async () => {
  world.answers(API);
  for (const codings of ["gzip, deflate, br, zstd", "br", "*", "GZIP;q=0.5, identity"]) await sent(API, { init: { headers: { "accept-encoding": codings } } });
  const asked = world.fetched().map(({ headers }) => new Map(headers).get("accept-encoding"));
  assert.deepEqual(asked, ["identity", "identity", "identity", "GZIP;q=0.5, identity"]);
});

test("an incoming request can be forwarded, although it has a host header", async () => {
  world.answers(API);
  const head = { method: "POST", origin: "https://shop.example", target: "/", headers: [["host", "shop.example"], ["content-length", "1"], ["x-a", "1"]] };
  await world.call(serve(async () => (await fetch(API, incomingRequest(head, Uint8Array.of(0x61)))).text()), "key");
  const [{ text, headers }] = world.fetched();
  assert.deepEqual([text, new Map(headers).get("x-a"), new Map(headers).has("host")], ["a", "1", false]);
});
