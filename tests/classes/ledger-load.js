// Appends to a ledger through calls and sockets, and checks all observations against its final entries.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Conflict } from "../../sdk/client-javascript/client.js";
import { eventually } from "./run.js";

/** The close codes after which a client should reconnect. 1006 is a node that was killed. */
const RECONNECT_CODES = [1001, 1006, 1012, 1013];
/** The number of a socket's messages whose frames have not arrived yet. Its close waits for all of them. */
const UNCONFIRMED_MAX = 3;

export async function runLedger(run, key) {
  const [positions, rejected, connections] = [new Map(), [], []];
  const append = (client) => {
    const ledger = run.object("ledgers", key);
    return run.repeat(200, async (number) => {
      const id = `call ${client}.${number}`;
      if (number % 10 === 9) {
        await assert.rejects(ledger.append(id, run.mock.url, true), Conflict);
        return rejected.push(id);
      }
      const { position, isWarm } = await ledger.append(id, run.mock.url, false);
      positions.set(id, position);
      run.count(isWarm ? "warm calls" : "cold calls");
    });
  };
  const reader = run.object("ledgers", key);
  await Promise.all([
    append(1),
    append(2),
    run.repeat(500, async () => assert(await reader.isConsistent(), "a query saw half of a call")),
    ...[1, 2].map((client) => run.repeat(500, async (number) => connections.push(await chat(run, key, `${client}.${number}`)))),
  ]);

  const { entries, tallies } = await eventually(async () => {
    const report = await reader.report();
    assert.equal(report.sockets, 0, "a closed socket is still listed");
    const named = (kind) => Object.keys(report.tallies).flatMap((name) => (name.startsWith(kind) ? [name.slice(kind.length)] : []));
    assert.deepEqual(named("close "), named("connect "), "each connect hook has a close hook");
    assert.deepEqual(named("tick ").sort(), report.entries.toSorted(), "each entry has its timer");
    assert.deepEqual((await run.object("ledgers", `mirror of ${key}`).report()).entries, report.entries, "each entry has its message");
    return report;
  });
  for (const [name, count] of Object.entries(tallies)) assert.equal(count, 1, `${name} ran ${count} times`);
  assert.equal(new Set(entries).size, entries.length, "a call ran twice");
  for (const [id, position] of positions) assert.equal(entries[position - 1], id, "an acknowledged call is lost");
  for (const id of rejected) assert(!entries.includes(id), `${id} was rejected, but has committed`);
  for (const { position, id } of run.mock.reads.filter((read) => read.key === key)) {
    assert.equal(entries[position - 1] ?? "", id, "a request revealed a write that was lost");
  }
  for (const connection of connections) checkConnection(connection, entries, tallies);
}

/** Opens a socket, and sends messages until it closes or a few seconds have passed. */
async function chat(run, key, name) {
  const node = run.nodes[Math.floor(Math.random() * run.nodes.length)].replace(/^http/, "ws");
  const socket = new WebSocket(`${node}/v1/call/ledgers/${key}?mock=${encodeURIComponent(run.mock.url)}`);
  const connection = { sent: [], received: [], code: undefined };
  socket.onmessage = ({ data }) => connection.received.push(JSON.parse(data));
  socket.onclose = ({ code }) => (connection.code = code);
  socket.onerror = () => (connection.code = 1006);
  for (let rounds = Math.random() * 40; rounds > 0 && connection.code === undefined; rounds--) {
    await sleep(300);
    const awaited = connection.sent.at(-UNCONFIRMED_MAX);
    if (socket.readyState !== WebSocket.OPEN || (awaited && !connection.received.some(({ id }) => id === awaited))) continue;
    connection.sent.push(`socket ${name}.${connection.sent.length}`);
    socket.send(connection.sent.at(-1));
  }
  socket.close(1000);
  await eventually(() => assert(connection.code !== undefined, "the socket does not close"));
  if (connection.received.length > 0) run.count(connection.code === 1000 ? "clean sockets" : "broken sockets");
  return connection;
}

function checkConnection({ sent, received: [first, ...frames], code }, entries, tallies) {
  assert([1000, ...RECONNECT_CODES].includes(code), `a socket was closed with ${code}`);
  const ran = entries.filter((id) => sent.includes(id));
  assert.deepEqual(ran, code === 1000 ? sent : sent.slice(0, ran.length), "a socket's messages run in order, without gaps");
  if (first === undefined) return;
  assert.equal(tallies[`connect ${first.socket}`], 1, "the first message is that of a committed connect hook");
  const expected = entries.map((id, index) => ({ position: index + 1, id })).slice(first.count, first.count + frames.length);
  assert.deepEqual(frames, expected, "a socket gets the frames that follow its first message");
}
