// Questions and feeds, against servers of the test's own that answer as a script says: `npm test`.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { getEventListeners, once } from "node:events";
import { createServer } from "node:http";
import { afterEach, test as testWith } from "node:test";
import { promisify } from "node:util";

import { BadCall, Client, GuestFault, Invalid, Unavailable } from "../client.js";
import { NoFeed, Parser } from "../events.js";

/** How long a test may wait for all its conditions. */
const TEST_MS_MAX = 30_000;
const test = (name, run) => testWith(name, { timeout: TEST_MS_MAX }, run);
const ended = [];
afterEach(() => Promise.all(ended.splice(0).map((close) => close())));

const STREAM = { "content-type": "text/event-stream" };
const STATE = "event: state\nid: 1\ndata: s\n\n";
const event = (id) => `event: moved\nid: ${id}\ndata: m${id}\n\n`;

// The lines of a script.
const ends = (text) => (response) => response.writeHead(200, STREAM).end(text);
const stays = (text) => (response) => response.writeHead(200, STREAM).write(text);
const breaks = (text) => (response) => response.writeHead(200, STREAM).write(text, () => response.socket.end());
const words = (status, headers = {}) => (response) => response.writeHead(status, headers).end("<html>");
const problem = (status, code, executed, retryable = false) => (response) => {
  const body = JSON.stringify({ status, code, executed, retryable, detail: "why" });
  response.writeHead(status, { "content-type": "application/problem+json" }).end(body);
};
const drops = (response) => response.socket.destroy();
const hangs = () => {};

/** Answers each request with the script's next line, the last one again and again; keeps what it got. */
async function serve(...script) {
  const got = [];
  const http = createServer(({ method, url, headers }, response) => {
    got.push({ method, url, headers, response, closed: once(response, "close") });
    (script.length > 1 ? script.shift() : script[0])(response);
  });
  await new Promise((done) => http.listen(0, "127.0.0.1", done));
  ended.push(async () => {
    http.closeAllConnections();
    await new Promise((done) => http.close(done));
  });
  const places = () => got.map(({ headers }) => headers["last-event-id"]);
  return { got, places, http, url: `http://127.0.0.1:${http.address().port}` };
}

const client = (...servers) => new Client(servers.map((server) => server.url ?? server));

function follow(servers, options) {
  const feed = client(...servers).follow("w", "k", "view", options);
  ended.push(() => feed.close());
  return feed;
}

/** The data of the next updates. */
async function take(feed, count) {
  const data = [];
  while (data.length < count) data.push((await feed.next()).value.data);
  return data;
}

/** The pauses that a feed takes before its first update. They are noted, and cut short. */
async function pauses(context, ...script) {
  const silence = 7 * TEST_MS_MAX;
  const feed = follow([await serve(...script, stays("event: end\n\n"))], { silence, onBreak: () => (isNext = true) });
  const [asked, real] = [[], setTimeout];
  let isNext = false;
  context.mock.method(globalThis, "setTimeout", (run, ms, ...rest) => {
    if (!isNext) return real(run, ms, ...rest);
    isNext = false;
    asked.push(ms);
    return real(run, 0);
  });
  for await (const { topic } of feed) if (topic === "end") break;
  return asked;
}

function assertWithin(values, ranges) {
  assert.equal(values.length, ranges.length);
  ranges.forEach(([least, most], at) => assert.ok(least <= values[at] && values[at] <= most, `${at} of ${values}`));
}

test("a question is a GET with the caller's headers", async () => {
  const server = await serve(words(200));
  const reply = await client(server).ask("w", "a/b", "get it", { headers: { authorization: "Bearer t" } });
  const [{ method, url, headers }] = server.got;
  assert.deepEqual([method, url, headers.authorization], ["GET", "/v1/call/w/a%2Fb?method=get%20it", "Bearer t"]);
  assert.equal(reply.text(), "<html>");
});

test("a question whose answer is lost is asked again, and is never in doubt", async () => {
  for (const line of [drops, words(502), words(429), problem(502, "owner-lost", "unknown")]) {
    const [first, second] = [await serve(line), await serve(words(200))];
    assert.equal((await client(first, second).ask("w", "k")).tries, 2);
    const asked = new Client(first.url, { triesMax: 2 }).ask("w", "k");
    await assert.rejects(asked, { name: "Unavailable", executed: "no", tries: 2 });
  }
});

test("a question that is refused is not asked again", async () => {
  for (const [line, name] of [[problem(400, "invalid", "rolled-back"), "Invalid"], [words(403), "BadCall"]]) {
    await assert.rejects(client(await serve(line)).ask("w", "k"), { name, tries: 1 });
  }
});

test("a feed yields the state, events and hints", async () => {
  const server = await serve(stays(`${STATE}: nothing\n\nevent: typing\ndata: h\n\n${event(2)}`));
  const feed = follow([server], { headers: { authorization: "Bearer t" } });
  assert.deepEqual((await feed.next()).value, { kind: "state", topic: "state", data: "s", id: "1" });
  assert.deepEqual((await feed.next()).value, { kind: "hint", topic: "typing", data: "h", id: undefined });
  assert.equal(feed.lastId, "1");
  assert.deepEqual((await feed.next()).value, { kind: "event", topic: "moved", data: "m2", id: "2" });
  const [{ method, url, headers }] = server.got;
  assert.deepEqual([method, url], ["GET", "/v1/call/w/k?method=view"]);
  assert.deepEqual([headers.accept, headers.authorization], ["text/event-stream", "Bearer t"]);
  assert.deepEqual(server.places(), [undefined]);
});

test("lines end in three ways, and may be split anywhere", () => {
  const lines = ["event: t", "id:7", "data: \ufeffé: 蟹", "data", "data:  b", "other: x", "", "event: empty", "data:", "", ""];
  const expected = [
    { id: "7", update: { kind: "event", topic: "t", data: "\ufeffé: 蟹\n\n b", id: "7" } },
    { id: undefined, update: { kind: "hint", topic: "empty", data: "", id: undefined } },
  ];
  for (const end of ["\n", "\r", "\r\n"]) {
    const bytes = Buffer.from(lines.join(end));
    for (let first = 0; first <= bytes.length; first++) {
      for (let second = first; second <= bytes.length; second++) {
        const parser = new Parser();
        const parts = [bytes.subarray(0, first), bytes.subarray(first, second), bytes.subarray(second)];
        assert.deepEqual(parts.flatMap((part) => [...parser.read(part)]), expected);
      }
    }
  }
});

test("an event is not held without end, in one line or in many", () => {
  for (const part of ["x".repeat(1 << 20), `data: ${"x".repeat(1 << 20)}\n`].map((text) => Buffer.from(text))) {
    const parser = new Parser();
    const read = (times) => Array.from({ length: times }, () => [...parser.read(part)]);
    read(64);
    assert.throws(() => read(2), NoFeed);
  }
});

test("a feed goes on through the next node, behind the last whole event", async () => {
  for (const line of [ends, breaks]) {
    const first = await serve(line(`${STATE}${event(2)}event: moved\nid: 3\ndata: cut\n`));
    const second = await serve(stays(event(3)));
    const dead = await serve(hangs);
    await once(dead.http.close(), "close");
    assert.deepEqual(await take(follow([first, dead, second]), 3), ["s", "m2", "m3"]);
    assert.deepEqual([first.places(), second.places()], [[undefined], ["2"]]);
  }
});

test("a feed starts behind a given id, and an id alone moves its place", async () => {
  const server = await serve(ends("id: 8\n\nevent: typing\ndata: h\n\n"), stays(STATE));
  assert.deepEqual(await take(follow([server], { after: "7" }), 2), ["h", "s"]);
  assert.deepEqual(server.places(), ["7", "8"]);
  assert.throws(() => follow([server], { after: "a\nb" }), TypeError);
});

test("what passes is told and tried again", async () => {
  const passing = [429, 502, 503, 504].map((status) => words(status));
  for (const line of [...passing, problem(503, "overloaded", "no", true), drops, ends("retry: 1\n: busy\n\n")]) {
    const told = [];
    const feed = follow([await serve(line, stays(STATE))], { onBreak: (why) => told.push(why) });
    assert.deepEqual(await take(feed, 1), ["s"]);
    assert.deepEqual(told.map((why) => why.constructor), [Unavailable]);
  }
});

test("a node that is silent is left, before its answer or after it", async () => {
  for (const line of [hangs, stays(": open\n")]) {
    const [first, second] = [await serve(line), await serve(stays(STATE))];
    assert.deepEqual(await take(follow([first, second], { silence: 300 }), 1), ["s"]);
    await Promise.all(first.got.map(({ closed }) => closed));
  }
});

test("pauses grow, and are short again after a feed that has worked", async (context) => {
  const asked = await pauses(context, ...Array(7).fill(words(502)), ends("id: 1\n\n"), ends(""));
  const longest = [200, 400, 800, 1600, 3200, 5000, 5000, 200, 400];
  assertWithin(asked, longest.map((most) => [most / 2, most]));
});

test("a wait that is asked for is kept, unless the feed has gone on since", async (context) => {
  const asked = await pauses(
    context,
    ends("retry: 9000\n: busy\n\n"),
    words(429, { "retry-after": "20" }),
    ends(`retry: 9000\n${STATE}`),
    ends(`${STATE}retry: ${"9".repeat(30)}\n`),
  );
  assertWithin(asked, [[9000, 9100], [20_000, 20_200], [100, 200], [86_400_000, 86_400_100]]);
});

test("any other answer is final, also after a break", async () => {
  for (const [line, Kind, code] of [
    [problem(400, "invalid", "rolled-back"), Invalid, "invalid"],
    [problem(401, "unauthenticated", "no"), BadCall, "unauthenticated"],
    [problem(504, "guest-timeout", "rolled-back"), GuestFault, "guest-timeout"],
    [words(500), Unavailable, "bad-answer"],
    [words(204), BadCall, "bad-answer"],
    [words(200), BadCall, "bad-answer"],
    [stays("id: \0\n\n"), BadCall, "bad-answer"],
    [(response) => response.writeHead(403).write("x".repeat(2 << 20)), BadCall, "bad-answer"],
  ]) {
    const server = await serve(ends(STATE), line);
    const feed = follow([server]);
    await take(feed, 1);
    await assert.rejects(feed.next(), (error) => error instanceof Kind && error.code === code);
    assert.deepEqual([(await feed.next()).done, feed.lastId, server.got.length], [true, "1", 2]);
  }
});

test("leaving the loop closes the connection, and lets go of the signal", async () => {
  const server = await serve(stays(STATE));
  const { signal } = new AbortController();
  for await (const _ of follow([server], { signal })) break;
  await server.got[0].closed;
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("a feed that waits is ended by close, return and its signal", async () => {
  for (const line of [hangs, stays(": open\n")]) {
    for (const how of ["close", "return", "abort"]) {
      const [server, stop] = [await serve(line), new AbortController()];
      const feed = follow([server], { signal: stop.signal });
      const next = feed.next();
      await once(server.http, "request");
      (how === "abort" ? stop : feed)[how]();
      if (how === "abort") await assert.rejects(next, { name: "AbortError" });
      else assert.equal((await next).done, true);
      await server.got[0].closed;
    }
  }
});

test("a feed that is stopped yields nothing more, and keeps its place", async () => {
  const server = await serve(stays(STATE + event(2)));
  const feed = follow([server]);
  await take(feed, 1);
  feed.close();
  assert.deepEqual([(await feed.next()).done, feed.lastId], [true, "1"]);
  await assert.rejects(follow([server], { signal: AbortSignal.abort() }).next(), { name: "AbortError" });
  assert.equal(server.got.length, 1);
});

test("a program ends once its feeds are closed, while one pauses and one listens", async () => {
  const [pausing, listening] = [await serve(ends("retry: 600000\n\n")), await serve(stays(STATE))];
  const program = `
    import { Client } from ${JSON.stringify(new URL("../client.js", import.meta.url))};
    const listening = new Client("${listening.url}").follow("w", "k");
    await listening.next();
    const close = () => [pausing, listening].forEach((feed) => feed.close());
    const pausing = new Client("${pausing.url}").follow("w", "k", "", { onBreak: () => setImmediate(close) });
    console.log(JSON.stringify(await Promise.all([pausing.next(), listening.next()])));`;
  const run = promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], { timeout: TEST_MS_MAX });
  assert.deepEqual(JSON.parse((await run).stdout), [{ done: true }, { done: true }]);
});
