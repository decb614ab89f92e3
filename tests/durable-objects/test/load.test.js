// A small node under more load than it can hold. SHARDLOOM_SEED sets the seed of the mixed load.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { connect } from "node:net";
import { after, test } from "node:test";

import { until } from "../../page/nodes.js";
import { LoadSite, SlowService } from "../load-site.js";

const SEED = Number(process.env.SHARDLOOM_SEED ?? 0);
const MIB = 1 << 20;
const LIMITS = { guests_memory_bytes_max: 256 * MIB, calls_in_flight_bytes_max: 32 * MIB, calls_in_flight_max: 512 };

const site = await LoadSite.start(LIMITS);
after(() => site.stop());

const range = (length) => [...Array(length).keys()];
const refusals = (limit) => site.metric(`calls_refused_total{limit="${limit}"}`);

async function slowService(context) {
  const service = await SlowService.start();
  context.after(() => service.stop());
  return service;
}

async function expectQuietCall() {
  const { status, text } = await site.call("quiet", "a", "add");
  assert.equal(status, 200, text);
}

/** Sends the start of a request, and reads nothing but what the kernel buffers. */
function stall(host, line, length, body) {
  const [address, port] = site.api.address.split(":");
  const socket = connect(Number(port), address).on("error", () => {});
  socket.write(`${line} HTTP/1.1\r\nhost: ${host}\r\ncontent-length: ${length}\r\n\r\n`);
  socket.write(body);
  return socket;
}

const download = (bytes) => stall(site.worker.host, `GET /download?with=${bytes}`, 0, "");
const unreadReply = (key, bytes) => stall(site.api.host, `POST /v1/call/busy/${key}?method=text`, `[${bytes}]`.length, `[${bytes}]`);

const untilDrained = () =>
  until("the budgets to return to zero", async () => {
    const values = await Promise.all(["calls_in_flight", "calls_in_flight_bytes", "queue_depth"].map((name) => site.metric(name)));
    return values.every((value) => value === 0);
  }, { timeoutMs: 90_000 });

test("new objects evict idle instances, and those with pending saves last", async () => {
  for (const index of range(10)) await site.worker.json(`/type/note-${index}?with=edit`);
  for (const index of range(400)) {
    assert.equal(await site.worker.json(`/add/visitor-${index}`), 1);
    assert.equal((await site.call("busy", `visitor-${index}`, "add")).text, "1");
  }
  await expectQuietCall();
  assert.ok((await site.metric("instances_evicted_total")) > 400);
  for (const index of range(10)) assert.equal((await site.worker.json(`/texts/note-${index}`)).inMemory, "edit");
});

test("instances with pending saves are flushed if nothing else is idle", async () => {
  for (const index of range(400)) await site.worker.json(`/type/draft-${index}?with=edit`);
  const texts = [];
  for (const index of range(400)) texts.push(await site.worker.json(`/texts/draft-${index}`));
  assert.ok(texts.some(({ inMemory }) => inMemory === undefined), "no instance was evicted");
  assert.ok(texts.every(({ inMemory, saved }) => (inMemory ?? saved) === "edit"));
});

test("a waiting request of a gateway counts under 2 MiB", async (context) => {
  const service = await slowService(context);
  const requests = range(70).map(() => site.worker.request(`/proxy?with=${service.url}`));
  await until("all requests to wait", () => service.held.length === 70);
  service.release();
  assert.ok((await Promise.all(requests)).every(({ status }) => status === 200));
});

test("one object holds only a share of a gateway's requests", async (context) => {
  const service = await slowService(context);
  const requests = [];
  await until("a refusal", () => {
    requests.push(site.worker.request(`/wait/hot?with=${service.url}`), site.worker.request(`/wait/hot?with=${service.url}`));
    return refusals("gateway_requests_max");
  }, { pollMs: 0 });
  assert.equal(await site.worker.json("/add/other"), 1);
  service.release();
  const refused = (await Promise.all(requests)).filter(({ status }) => status !== 200);
  assert.ok(refused.length > 0);
  for (const { status, text } of refused) assert.deepEqual([status, JSON.parse(text).executed], [503, "no"], text);
});

test("a queue that keeps growing sheds calls, and runs the others in order", async (context) => {
  const service = await slowService(context);
  const first = site.call("busy", "stuck", "wait", service.url);
  await until("the first call to wait", () => service.held.length === 1);
  const calls = [];
  await until("a call to be shed", () => {
    calls.push(site.call("busy", "stuck", "add"));
    return refusals("queue_age");
  }, { pollMs: 20 });
  service.release();
  await first;
  const replies = await Promise.all(calls);
  const shed = replies.find(({ status }) => status === 503);
  assert.deepEqual([JSON.parse(shed.text).executed, shed.headers["retry-after"]], ["no", "1"]);
  const counts = replies.filter(({ status }) => status === 200).map(({ text }) => Number(text));
  assert.deepEqual(counts, range(counts.length).map((index) => index + 1));
  assert.equal((await site.call("busy", "stuck", "add")).text, `${counts.length + 1}`);
});

test("a gateway whose own handler cannot keep up sheds requests", async () => {
  const before = await refusals("queue_age");
  const requests = [];
  await until("a request to be shed", async () => {
    requests.push(site.worker.request("/render?with=800000"), site.worker.request("/render?with=800000"));
    return (await refusals("queue_age")) > before;
  }, { pollMs: 20 });
  await expectQuietCall();
  const refused = (await Promise.all(requests)).filter(({ status }) => status !== 200);
  assert.ok(refused.length > 0 && refused.length < requests.length);
  for (const { status, text } of refused) assert.deepEqual([status, JSON.parse(text).executed], [503, "no"], text);
});

test("slow readers of a gateway and of a class stop no other workload", async () => {
  const before = await refusals("calls_in_flight_bytes_max");
  const sockets = [];
  await until("the unread replies to reach their limit", async () => {
    sockets.push(download(7 * MIB), unreadReply("reader", 7 * MIB));
    return (await refusals("calls_in_flight_bytes_max")) > before + 4;
  }, { pollMs: 200 });
  await expectQuietCall();
  for (const socket of sockets) socket.destroy();
  await untilDrained();
});

test("a gateway's request that finds no memory gets a refusal", async () => {
  const holder = download(45 * MIB);
  await until("the first download to hold its memory", () => holder.readableLength > 0 || holder.read(0));
  const { status, headers, text } = await site.worker.request(`/download?with=${45 * MIB}`);
  holder.destroy();
  assert.deepEqual([status, headers["retry-after"]], [503, "1"], text);
});

test("a broadcast reaches every socket, or closes those that it misses", async () => {
  const peers = await Promise.all(range(30).map(() => site.join("editors")));
  const text = "x".repeat(200_000);
  peers[0].send(text);
  for (const peer of peers) assert.equal(await peer.next(), text);
  peers[0].send(`each${text}`);
  const events = await Promise.all(peers.map((peer) => peer.next()));
  assert.ok(events.some((event) => event.code === 1012));
  assert.ok(events.every((event) => event.code === 1012 || event.endsWith(text)));
  for (const peer of peers) peer.socket.terminate();
});

test("a socket that has skipped many private messages can still send and receive", async () => {
  const [talker, listener] = [await site.join("private"), await site.join("private")];
  for (let sent = 0; sent < 400; sent++) talker.send("ping");
  for (let received = 0; received < 400; received++) assert.equal(await talker.next(), "pong");
  listener.send("hello");
  assert.deepEqual([await listener.next(), await talker.next()], ["hello", "hello"]);
  for (const peer of [talker, listener]) peer.socket.terminate();
});

test(`a mix of slow clients and waiting handlers stays within the limits, with seed ${SEED}`, async (context) => {
  const service = await slowService(context);
  const random = (label, count) => createHash("sha256").update(`${SEED} ${label}`).digest().readUInt32BE() % count;
  const [sockets, requests] = [[], []];
  const actions = [
    (_, bytes) => sockets.push(download(bytes)),
    (key, bytes) => sockets.push(unreadReply(key, bytes)),
    (_, bytes) => sockets.push(stall(site.worker.host, "POST /echo", bytes, Buffer.alloc(bytes))),
    (_, bytes) => sockets.push(stall(site.worker.host, "POST /upload", bytes + 1, Buffer.alloc(bytes))),
    (key, bytes) => sockets.push(stall(site.api.host, `POST /v1/call/busy/${key}?method=add`, bytes + 1, Buffer.alloc(bytes))),
    (key) => requests.push(site.worker.request(`/wait/${key}?with=${service.url}`)),
    (key) => requests.push(site.call("busy", key, "wait", service.url)),
    (key) => site.worker.request(`/add/new-${key}`),
    () => sockets.splice(random(sockets.length, sockets.length || 1), 1)[0]?.destroy(),
  ];
  const idleMib = site.memoryMib("RssAnon");
  const before = await refusals("calls_in_flight_bytes_max");
  for (const step of range(400)) {
    await actions[random(`action ${step}`, actions.length)](`mix-${step}`, (1 + random(`size ${step}`, 7)) * MIB);
    await expectQuietCall();
    // Gateways have half as many bytes in flight again, and replies may exceed their limit by as much again.
    const budgetMib = (LIMITS.guests_memory_bytes_max + 3 * LIMITS.calls_in_flight_bytes_max) / MIB;
    assert.ok(site.memoryMib("RssAnon") < idleMib + 1.5 * budgetMib, `${site.memoryMib("RssAnon")} MiB at step ${step}`);
  }
  assert.ok((await refusals("calls_in_flight_bytes_max")) > before, "the load reached no limit");
  for (const socket of sockets) socket.destroy();
  service.release();
  await Promise.all(requests);
  await untilDrained();
  assert.equal(await site.worker.json("/upload", "x".repeat(8 * MIB)), 8 * MIB + 2);
});
