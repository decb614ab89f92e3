// The same handlers in tests and on a cluster: `shardloom dev` of the binary that SHARDLOOM_BIN names, or of the one on the path.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { createCipheriv, pbkdf2Sync, scryptSync } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer as createHttpServer } from "node:http";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { world } from "../testing/world.js";
import { outcomeOf, programsOf } from "./deployed/programs.js";
import { intlComparison } from "./intl/comparison.js";
import { sqlScenarios } from "./sql/scenarios.js";

const BINARY = process.env.SHARDLOOM_BIN || "shardloom";
const HOST = "127.0.0.1";
const SETTINGS = { COLOUR: "blue", TONE: "calm" };
const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const children = [];
let home, node, other;

const environment = () => ({ PATH: process.env.PATH, HOME: home, SHARDLOOM_SERVER: node });
const run = (program, ...words) => promisify(execFile)(program, words, { env: environment() });

/** Starts a program; gives its first line that is like this. */
async function start(pattern, program, ...words) {
  const child = spawn(program, words, { env: environment(), stdio: ["ignore", "pipe", "ignore"] });
  children.push({ child, ended: once(child, "exit") });
  for await (const line of createInterface({ input: child.stdout })) if (pattern.test(line)) return line;
  throw new Error(`${program} ${words[0]} has ended`);
}

async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return port;
}

async function deploy(name, ...words) {
  const component = join(home, `${name}.wasm`);
  await run(process.execPath, here("../bin/componentize.js"), here(`deployed/${name}.ts`), "--out", component);
  // A call that computes runs at a low priority, so on a busy machine it can outlast the default timeout.
  await run(BINARY, "deploy", component, "--timeout", "5m", ...words);
}

before(async () => {
  home = await mkdtemp(join(tmpdir(), "shardloom-"));
  const port = await freePort();
  node = `http://127.0.0.1:${port}`;
  await start(/serves/, BINARY, "dev", "--nodes", "1", "--shards", "4", "--http-port", String(port));
  other = `${HOST}:${await start(/\d/, process.execPath, here("deployed/other-host.js"), HOST)}`;
  await deploy("library", ...Object.entries(SETTINGS).flatMap((setting) => ["--config", setting.join("=")]));
  await deploy("sender", "--key-from", "path:1", "--grant", `http:${other}`);
  await deploy("waiting", "--grant", `http:${other}`);
  await deploy("streaming", "--key-from", "path:1", "--grant", `http:${other}`, "--stream");
  await run(BINARY, "deploy", join(home, "streaming.wasm"), "--name", "buffered", "--config", "TONE=calm", "--key-from", "path:1", "--grant", `http:${other}`);
});

after(async () => {
  for (const { child } of children) child.kill();
  await Promise.all(children.map(({ ended }) => ended));
  await rm(home, { recursive: true, force: true });
});

let notesDeployed;

/** Calls the class of `sql/notes.js`, which the first call deploys. */
async function callNotes(key, method, values) {
  await (notesDeployed ??= deploy("notes"));
  const response = await fetch(`${node}/v1/call/notes/${encodeURIComponent(key)}?method=${method}`, { method: "POST", body: JSON.stringify(values) });
  const body = await response.text();
  if (!response.ok) throw new Error(`${body}\n${(await run(BINARY, "logs", "notes")).stdout.slice(-2000)}`);
  return body === "" ? undefined : JSON.parse(body);
}

let shopDeployed;

async function callShop(method, body) {
  await (shopDeployed ??= deploy("shop", "--grant", `http:${HOST}`));
  return (await fetch(`${node}/v1/call/shop/ada?method=${method}`, { method: "POST", body })).json();
}

test("a fence stops requests with effects, and a call that has sent one is not retryable", async (context) => {
  const received = [];
  const service = createHttpServer(async ({ method, url }, response) => {
    received.push(method);
    if (url === "/fence") await run(BINARY, "fence", "shop");
    response.end();
  }).listen(0, HOST);
  context.after(() => service.close());
  await once(service, "listening");
  const pay = (path, method) => callShop("pay", JSON.stringify([`http://${HOST}:${service.address().port}${path}`, method]));

  const overtaken = await pay("/fence", "POST");
  assert.deepEqual([overtaken.code, overtaken.retryable], ["failed", false]);
  for (const method of ["POST", "DELETE"]) {
    const stopped = await pay("/", method);
    assert.deepEqual([stopped.code, stopped.retryable], ["fenced", true]);
  }
  assert.equal(await pay("/", "GET"), 200);
  assert.deepEqual([received, await callShop("paid", "")], [["POST", "GET"], null]);
  await run(BINARY, "unfence", "shop");
  assert.equal(await pay("/", "POST"), 200);
});

test("a class's call commits nothing if a helper throws without await", async () => {
  const paid = await callShop("paid", "");
  assert.deepEqual([(await callShop("transfer", "")).code, await callShop("paid", "")], ["not-found", paid]);
});

test("a thrown HttpError rolls back its request", async () => {
  for (let count = 0; count < 2; count++) {
    const response = await fetch(`${node}/w/sender/key`, { method: "PUT" });
    assert.deepEqual([response.status, await response.text(), response.headers.get("shardloom-rollback")], [404, "debit 1\n", null]);
  }
});

let membersDeployed;

async function callMembers(key, method, value, headers = {}, verb = "POST") {
  await (membersDeployed ??= deploy("members", "--callers", "open"));
  const args = JSON.stringify([value]);
  const url = `${node}/v1/call/members/${encodeURIComponent(key)}?method=${method}`;
  return verb === "POST" ? fetch(url, { method: verb, headers, body: args }) : fetch(`${url}&args=${encodeURIComponent(args)}`, { headers });
}

test("authorize queries objects that are being written, before a query or a subscription", async () => {
  const keys = ["north", "south"];
  for (const key of keys) await callMembers(key, "join", "ada");
  const write = async (key) => {
    for (let count = 0; count < 10; count++) assert.ok((await callMembers(key, "join", `user-${count}`)).ok);
  };
  const read = async (_, reader) => {
    for (let round = 0; round < 4; round++) {
      const response = await callMembers(keys[reader % 2], "has", "ada", { "x-user": "ada", "x-org": keys[round % 2] });
      assert.equal(await response.text(), "true");
    }
  };
  await Promise.all([...keys.map(write), ...Array.from({ length: 20 }, read)]);
  for (const [user, status] of [["ada", 200], ["eve", 422]]) {
    const response = await callMembers("north", "has", "ada", { "x-user": user, "x-org": "south", accept: "text/event-stream" }, "GET");
    assert.equal(response.status, status);
    await response.body.cancel();
  }
});

test("a gateway pages through the keys of its class", async () => {
  const keys = ["k/1 +&", "k/2", "k/3", "k/é"];
  for (const key of [...keys, "other"]) await callMembers(key, "join", "ada");
  await deploy("backfill", "--key-from", "none", "--grant", "invoke:members");
  assert.deepEqual(await (await fetch(`${node}/w/backfill/?prefix=k/`)).json(), keys);
});

let draftDeployed;

async function callDraft(key, method, ...values) {
  await (draftDeployed ??= deploy("draft"));
  const response = await fetch(`${node}/v1/call/draft/${key}?method=${method}`, { method: "POST", body: JSON.stringify(values) });
  assert.equal(response.headers.get("shardloom-timeouts"), null);
  return response.ok ? JSON.parse((await response.text()) || "null") : response.status;
}

const redeployDraft = (...flags) => run(BINARY, "deploy", join(home, "draft.wasm"), ...flags);

for (const [cause, drop] of Object.entries({
  deploy: () => redeployDraft("--config", "BUILD=2"),
  fence: () => run(BINARY, "fence", "draft").then(() => run(BINARY, "unfence", "draft")),
  undeploy: () => run(BINARY, "undeploy", "draft", "--yes").then(() => redeployDraft()),
  edit: () => run(BINARY, "state", "draft", "edit", "--set", "other=1"),
})) {
  test(`a debounced save keeps acknowledged edits, and no rejected ones: ${cause}`, async () => {
    for (const word of ["a", "b"]) {
      await callDraft(cause, "type", word);
      assert.deepEqual([await callDraft(cause, "reject"), await callDraft(cause, "reject")], [400, 400]);
      for (const method of ["trim", "parse", "parseInCallback"]) assert.equal(await callDraft(cause, method, "{"), 500);
    }
    await drop();
    assert.deepEqual([await callDraft(cause, "inMemory"), await callDraft(cause, "saved")], [["a", "b"], ["a", "b"]]);
  });
}

test("an exception fails alike with and without a pending save, and an exceeded limit is a crash", async () => {
  const failureOf = async (method, body) => {
    const response = await fetch(`${node}/v1/call/draft/thrown?method=${method}`, { method: "POST", body });
    const { code, detail, executed, retryable } = await response.json();
    return { status: response.status, code, executed, retryable, cause: detail.match(/^[\w :]+/)[0] };
  };
  await callDraft("thrown", "inMemory");
  const expected = await failureOf("trim", "[{}]");
  assert.equal(expected.code, "guest-trap");
  await callDraft("thrown", "type", "a");
  assert.deepEqual([await failureOf("trim", "[{}]"), await failureOf("parse", '["{"]')], [expected, expected]);

  await callDraft("thrown", "trimInTimer");
  let timer;
  do {
    const { timers } = JSON.parse((await run(BINARY, "timers", "draft", "thrown", "--json")).stdout);
    timer = timers.find(({ name }) => name === "trim");
  } while (timer.trouble === null);
  assert.match(timer.trouble, /the guest trapped: exited with status 1/);
  assert.equal(timer.given_up, 0);
  assert.match((await run(BINARY, "logs", "draft")).stdout, /SyntaxError/);
  assert.deepEqual(await callDraft("thrown", "inMemory"), ["a"]);

  assert.equal((await failureOf("exhaustMemory", "")).code, "guest-limit");
});

test("an erasure discards a debounced save", async () => {
  await callDraft("erased", "type", "a");
  await run(BINARY, "erase", "draft", "erased", "--yes");
  await redeployDraft("--config", "BUILD=3");
  assert.deepEqual(await callDraft("erased", "inMemory"), []);
});

test("an integer argument comes back unchanged, or is invalid", async () => {
  for (let bits = 50n; bits < 72n; bits++) {
    for (const integer of [(1n << bits) + 1n, -(1n << bits), 10n ** (bits / 3n)]) {
      const reply = await callShop("echo", `[{"text": "\\\\\\"${integer}", "real": ${integer}.5, "id": ${integer}}]`);
      if (reply.code === undefined) assert.equal(JSON.stringify(reply.id), String(integer));
      else assert.ok(reply.code === "invalid" && !Number.isSafeInteger(Number(integer)), JSON.stringify(reply));
    }
  }
  assert.equal(await callShop("echo", '["\\"1234567890123456789", 0.1234567890123456789]'), '"1234567890123456789');
});

sqlScenarios((key) => new Proxy({}, { get: (_, method) => (...values) => callNotes(key, method, values) }));

intlComparison(async (cases) => {
  const response = await fetch(`${node}/v1/call/library/key?method=intl`, { method: "POST", body: JSON.stringify(cases) });
  assert.equal(response.status, 200);
  return response.json();
});

test("the standard library says what is so, on a cluster and in tests", async () => {
  const expected = {
    settings: ["calm", "blue", null, SETTINGS],
    money: ["1.234,50\u00a0€", "1,234,567.891", "-$1.01"],
    order: [
      ["adam", "Ärzte", "file10", "file9", "Øre", "Strasse", "Straße", "Zoe", "李"],
      ["adam", "file9", "file10", "Strasse", "Straße", "Zoe", "Ärzte", "Øre", "李"],
    ],
    dates: ["Mittwoch, 2. Juli 2031 um 00:30:00 MESZ", "7/1/2031, 10:30:00 PM", 22, "Tue Jul 01 2031 22:30:00 GMT+0000", "2031-01-01T00:00:00.000Z"],
    clock: true,
    absent: ["undefined", "undefined", "it says 1,5"],
  };
  world.config = SETTINGS;
  const { handler } = await import("./deployed/library.ts");
  for (const [method, value] of Object.entries(expected)) {
    const response = await fetch(`${node}/v1/call/library/key?method=${method}`, { method: "POST", body: "pl" });
    assert.deepEqual(await response.json(), value, `${method} on the cluster`);
    assert.deepEqual(JSON.parse(world.call(handler, "key", method, "pl").text), value, `${method} in tests`);
  }
});

async function sent(paths, more = {}, host = other) {
  const body = JSON.stringify({ urls: paths.map((path) => `http://${host}${path}`), ...more });
  const response = await fetch(`${node}/w/sender/key`, { method: "POST", body });
  return response.ok ? response.json() : `${response.status} ${await response.text()}`;
}

test("fetch reaches a granted host with method, headers and body", async () => {
  const answers = await sent(["/echo?a=1"], { init: { method: "PUT", body: "é", headers: { authorization: "Bearer 1" } } });
  const [answer] = answers;
  assert.equal(answer.status, 201, answers);
  assert.deepEqual(JSON.parse(answer.text), { method: "PUT", url: "/echo?a=1", body: "é", type: "text/plain;charset=UTF-8", length: "2", token: "Bearer 1" });
  const [form] = await sent(["/echo"], { init: { method: "POST" }, form: { to: "ada" } });
  const { body, type } = JSON.parse(form.text);
  assert.equal((await new Response(body, { headers: { "content-type": type } }).formData()).get("to"), "ada");
});

test("requests are under way side by side, and follow redirects", async () => {
  const answers = await sent(["/moved", "/large"], { init: { method: "POST", body: "a" } });
  assert.ok(Array.isArray(answers), answers);
  const [moved, large] = answers;
  assert.deepEqual([moved.url, moved.redirected, JSON.parse(moved.text).method], [`http://${other}/echo?from=moved`, true, "GET"]);
  assert.equal(large.text.length, 300_000);
});

test("a request without a whole response fails with its cause", async () => {
  const refused = `${HOST}:${new URL(node).port}`;
  assert.match(await sent(["/?secret"], {}, refused), new RegExp(`^502 the request to http://${refused} failed .*--grant http:${refused},`));
  assert.match(await sent(["/broken"]), /^502 Failed to fetch \(http:.*: HTTP-/);
  assert.equal(await sent(["/silent"], { timeout: 200 }), "504 too late");
});

test("crypto.subtle works in top-level code and in calls, within the CPU limit", async () => {
  await deploy("crypto", "--config", "PASSWORD=secret");
  const call = (method, body) => fetch(`${node}/v1/call/crypto/key?method=${method}`, { method: "POST", body });

  assert.match(await (await call("endless")).text(), /deadline_ms/);
  assert.equal(await (await call("invalid")).text(), "OperationError: PBKDF2 needs at least one iteration");
  assert.deepEqual(await (await call("scrypt")).json(), [...scryptSync("secret", "salt", 32)]);

  const cipher = createCipheriv("aes-256-gcm", pbkdf2Sync("secret", "salt", 20_000, 32, "sha256"), Buffer.alloc(12));
  assert.deepEqual(await (await call("encrypt", "text")).json(), [...cipher.update("text"), ...cipher.final(), ...cipher.getAuthTag()]);

  const algorithms = [
    { name: "RSA-PSS", hash: "SHA-256", modulusLength: 1024, saltLength: 32 },
    { name: "ECDSA", hash: "SHA-384", namedCurve: "P-384" },
    { name: "Ed25519" },
  ];
  for (const algorithm of algorithms) {
    const { jwk, signature } = await (await call("sign", JSON.stringify(algorithm))).json();
    const key = await crypto.subtle.importKey("jwk", jwk, algorithm, false, ["verify"]);
    assert.ok(await crypto.subtle.verify(algorithm, key, Uint8Array.from(signature), Buffer.from("text")), algorithm.name);
  }
});

async function called(method) {
  const response = await fetch(`${node}/v1/call/waiting/key?method=${method}`, { method: "POST", body: `http://${other}` });
  return response.ok ? JSON.parse((await response.text()) || "null") : response.status;
}

/** Returns a workload's log, once it matches the pattern. */
async function logOf(workload, pattern) {
  for (const deadline = Date.now() + 30_000; ; await sleep(100)) {
    const { stdout } = await run(BINARY, "logs", workload);
    if (pattern.test(stdout)) return stdout;
    assert.ok(Date.now() < deadline, `${pattern} is not in the log: ${stdout}`);
  }
}

test("an async handler behaves the same on a cluster and in tests", async () => {
  const ended = "state, timers and messages can be written only during a call, and the call that started this code has ended: await it before returning";
  const expected = {
    order: [["microtask", "a", "after a", "b", "after b", "c", "after c", "late"], 3, true],
    rollBack: 409,
    leave: null,
    resume: [ended, ended],
    unawaitedRequest: null,
    deadline: "cached",
    stored: ["own", "sent ab"],
    tokens: "first",
    upload: ["ab", null],
    notify: 40,
    codecs: [[4e6, 4e6, 4e6], ["+/8=", "-_8", "fbff"], ["fbff", "fbff", "fbff", "fbff", "fbff", "fbff", "", "", "fb", 2]],
    abort: ["AbortError", "TimeoutError", "RangeError"],
    web: [['é".bin', "a/b", [13, 10, 255]], "ééé", [[1, 2]], "7", ["Shardloom", "function", true, "undefined"], "é", "January"],
  };
  const { handler } = await import("./deployed/waiting.ts");
  world.reset();
  world.answers(`http://${other}/endless`, { body: ["first", "second"], delay: 60_000 });
  world.answers(`http://${other}/silent`, { delay: 60_000 });
  world.answers(`http://${other}/echo`, { json: { body: "ab" } });
  for (const [method, value] of Object.entries(expected)) {
    assert.deepEqual(await called(method), value, `${method} on the cluster`);
    const calling = async () => JSON.parse((await world.call(handler, "key", method, `http://${other}`)).text || "null");
    if (value === 409) await assert.rejects(calling, { tag: "conflict" });
    else assert.deepEqual(await calling(), value, `${method} in tests`);
  }
  assert.equal(world.fetched().find(({ url }) => url.endsWith("/echo")).text, "ab");
});

test("pending timeouts and unread responses neither block the object nor cost it its instance", async () => {
  const before = await called("count");
  assert.deepEqual([await called("abandon"), await called("count")], [before + 1, before + 2]);
});

test("a call commits nothing if work that it has not awaited fails or would never run", async () => {
  const stored = await called("stored");
  const outcomes = { unawaitedRejection: 409, unawaitedTimeout: 500, lose: 500, lateHandler: "RangeError", stall: 500 };
  for (const [method, outcome] of Object.entries(outcomes)) assert.equal(await called(method), outcome, method);
  assert.deepEqual(await called("stored"), stored);
  await logOf("waiting", /the timeout at .*waiting\.ts:\d+ would never run/);
  const log = await logOf("waiting", /the call can never finish/);
  // Only `lose` throws plain errors. Whether the one of `lateHandler` is logged depends on timing.
  const reported = Array.from(log.matchAll(/unhandled promise rejection: Error: (.*)\n.*waiting\.ts:\d+/g), ([, error]) => error.replace("lost ", ""));
  assert.deepEqual(reported.sort(), ["after a return", "after then", "directly", "in all", "in an executor"]);
});

test("an HTTP component streams both bodies", async () => {
  const requested = (path, init) => fetch(`${node}/w/streaming/key/${path}`, { headers: { other: `http://${other}` }, ...init });
  // The other host never ends this body.
  const reader = (await requested("endless")).body.getReader();
  assert.equal(Buffer.from((await reader.read()).value).toString(), "first");
  await reader.cancel();
  const body = "é".repeat(200_000);
  assert.equal(await (await requested("mirror", { method: "POST", body })).text(), body);
  assert.equal(await (await requested("unread")).text(), "200");
  await assert.rejects(requested("failing").then((response) => response.text()));
  await logOf("streaming", /the response body failed: Error: the source failed/);
});

test("a buffered HTTP component does not wait for its pending timeouts", async () => {
  assert.equal(await (await fetch(`${node}/w/buffered/key/unread`, { headers: { other: `http://${other}` } })).text(), "200");
});

test("lone surrogates become U+FFFD in imports and exports, on a cluster and in tests", async () => {
  const repaired = "hi \ufffd";
  const imported = [[[repaired, repaired]], true, null];
  for (const workload of ["library", "waiting"]) {
    const call = (method) => fetch(`${node}/v1/call/${workload}/half?method=${method}`, { method: "POST" });
    assert.deepEqual(await (await call("halfImports")).json(), imported);
    assert.match(await (await call("halfInvalid")).text(), /hi \ufffd/);
    assert.equal((await call("halfError")).status, 500);
    await logOf(workload, /Error: hi \ufffd\n[^]*caused by: RangeError: inner\n[^]*caused by: \{"code":7\}/);

    const { handler } = await import(`./deployed/${workload}.ts`);
    world.reset();
    const { text, headers } = world.call(handler, "half", "halfImports");
    assert.deepEqual([JSON.parse(text), headers], [imported, [["x-half", repaired]]]);
    assert.throws(() => world.call(handler, "half", "halfInvalid"), { val: repaired });
    assert.equal((await world.deliver())[0].text, "");
    assert.equal(world.logged.at(-1).message, repaired);
  }
  await fetch(`${node}/w/buffered/key/header`);
  await logOf("buffered", /the response header "\ufffd" has an invalid name/);
});

test("long text keeps its characters, and invalid UTF-8 is found at any offset", async () => {
  for (const workload of ["library", "waiting"]) {
    const recode = (body) => fetch(`${node}/v1/call/${workload}/text?method=recode`, { method: "POST", body });
    for (const character of ["\0", "é", "\ufeff", "😀"]) {
      for (let offset = 0; offset < 4; offset++) {
        const text = "a".repeat(offset) + character.repeat(61_000);
        const reply = Buffer.from(await (await recode(text)).arrayBuffer());
        assert.ok(reply.equals(Buffer.from(`${text}hi \ufffd`)), `${JSON.stringify(character)} at ${offset}`);
      }
    }
    for (const offset of [0, 59_999, 60_000, 69_999]) {
      assert.match(await (await recode(Buffer.alloc(70_000, "a").fill(0x80, offset, offset + 1))).text(), /not text/);
    }
  }
});

test("a 20 MB response fits in the default memory, and running out of it names the limit", async () => {
  assert.deepEqual([await called("large"), await called("exhaust")], [20_000_000, 500]);
  await logOf("waiting", /out of memory: .*memory_bytes/);
});

test("serveFetch passes the configuration, and commits the writes of waitUntil", async () => {
  assert.equal((await fetch(`${node}/w/buffered/key/later`, { method: "POST" })).status, 204);
  assert.equal(await (await fetch(`${node}/w/buffered/key/stored`)).text(), "calm \ufffd");
});

test("a gateway's waitUntil delays neither a large nor a streamed response", async () => {
  await run(BINARY, "deploy", join(home, "streaming.wasm"), "--name", "gateway", "--key-from", "none", "--grant", `http:${other}`);
  for (const init of [{}, { method: "POST", body: "x".repeat(2_000_000) }]) {
    const text = await (await fetch(`${node}/w/gateway/busy`, init)).text();
    assert.equal(text.length, init.body?.length ?? 1_000_000);
  }
});

let engineDeployed;

/** Calls `deployed/engine.ts`, which the first call deploys. */
async function callEngine(method, argument = null) {
  await (engineDeployed ??= deploy("engine"));
  const response = await fetch(`${node}/v1/call/engine/key?method=${method}`, { method: "POST", body: JSON.stringify(argument) });
  assert.equal(response.status, 200, `${method} ${argument}: ${await response.clone().text()}`);
  return response.json();
}

/** Returns a function that picks items reproducibly. */
function picker(seed) {
  return (items) => items[(seed = (seed * 48_271) % 2_147_483_647) % items.length];
}

/** Returns whether no object occurs twice in a value. */
function isTree(value, seen) {
  if (typeof value !== "object" || value === null) return true;
  return !seen.has(value) && seen.add(value) && Object.values(value).every((part) => isTree(part, seen));
}

test("every recursion in the engine ends in a catchable error", async () => {
  const { ways, overflows } = await callEngine("names");
  for (const name of overflows) assert.match(await callEngine("overflow", name), /^(Range|Syntax)Error$/, name);
  const pick = picker(99);
  const mixtures = Array.from({ length: 20 }, () => [pick(ways), pick(ways), pick(ways)]);
  for (const mixture of [...ways.map((way) => [way]), ...mixtures]) {
    const { error, depth } = await callEngine("recurse", mixture);
    assert.ok(error === "RangeError" && depth > 300, `${mixture}: ${error} at depth ${depth}`);
  }
});

test("large calls, stacks and failed allocations are as in V8", async () => {
  assert.deepEqual(await callEngine("spread"), [119_999, 120_000]);
  const [builtIn, derived] = await callEngine("stack");
  assert.match(builtIn, /^TypeError: bad input\n {4}at stack \(test\/deployed\/engine\.ts:\d+\)$/);
  assert.match(derived, /^Error: no\n {4}at /);
  assert.equal(await callEngine("tooLong"), "InternalError");
});

test("the engine's short paths give the results of V8", async () => {
  let exactCount = 0;
  for (let seed = 0; seed < 10 * Number(process.env.SHARDLOOM_RUNS ?? 1); seed++) {
    const programs = programsOf(seed, 400);
    for (const [index, [outcome, exact]] of (await callEngine("run", programs)).entries()) {
      assert.equal(outcome, outcomeOf(programs[index]), programs[index]);
      if (exact === null) continue;
      exactCount++;
      const value = new Function(programs[index])();
      assert.deepEqual(JSON.parse(exact), structuredClone(value), programs[index]);
      assert.ok(isTree(value, new Set()), programs[index]);
    }
  }
  assert.ok(exactCount > 1000, `only ${exactCount} values were exact`);
});

test("an anchored pattern is tried only at the start, and matches as in V8", async () => {
  assert.equal(await callEngine("tokenize"), 100_000);
  const pick = picker(7);
  const term = (depth) => pick(depth === 0 ? ["^", "^a", "a", "b", ""] : ["(", "(?:", "(?!"].map((open) => `${open}${pattern(depth - 1)})${open === "(?!" ? "" : pick(["", "", "?", "??", "+", "{0}"])}`));
  const pattern = (depth) => Array.from({ length: pick([1, 1, 2, 3]) }, () => term(depth) + term(0)).join("|");
  const cases = Array.from({ length: 2000 }, () => [pattern(pick([0, 1, 2])), pick(["", "g", "m", "gm", "y"]), pick(["ab", "ba", "b\nab", "cab", ""])]);
  assert.deepEqual(await callEngine("match", cases), cases.map(([source, flags, text]) => text.replace(new RegExp(source, flags), "<$&>")));
});
