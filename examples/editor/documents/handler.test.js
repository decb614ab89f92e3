// The class on the test host, without a cluster: `npm test`.
//
// The class and the clients each load their own copy of Yjs, so its warning about being imported twice is harmless.

import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";
import * as decoding from "lib0/decoding";
import * as encoding from "lib0/encoding";
import { applyAwarenessUpdate, Awareness, encodeAwarenessUpdate } from "y-protocols/awareness";
import * as sync from "y-protocols/sync";
import * as Y from "yjs";

import Editor from "./handler.ts";

const [SYNC, AWARENESS] = [0, 1];
const editor = world.object(Editor, "notes");
const clients = [];

afterEach(() => {
  for (const { doc } of clients.splice(0)) doc.destroy();
  world.reset();
});

const message = (type, write) => encoding.encode((encoder) => (encoding.writeVarUint(encoder, type), write(encoder)));

/** Behaves like y-websocket, which also echoes the presence of other clients. */
class Client {
  doc = new Y.Doc();
  text = this.doc.getText();
  awareness = new Awareness(this.doc);
  outbox = [];
  /** The number of messages received. */
  received = 0;

  constructor(name) {
    this.awareness.setLocalState({ name });
    this.doc.on("update", (update, origin) => {
      if (origin !== this) this.outbox.push(message(SYNC, (encoder) => sync.writeUpdate(encoder, update)));
    });
    this.awareness.on("update", ({ added, updated, removed }) => this.announce([...added, ...updated, ...removed]));
    clients.push(this);
  }

  announce(ids) {
    this.outbox.push(message(AWARENESS, (encoder) => encoding.writeVarUint8Array(encoder, encodeAwarenessUpdate(this.awareness, ids))));
  }

  async connect() {
    this.socket = await editor.$connect();
    this.outbox = [message(SYNC, (encoder) => sync.writeSyncStep1(encoder, this.doc))];
    this.announce([this.doc.clientID]);
    await settle();
    return this;
  }

  read() {
    for (const data of this.socket.received()) {
      this.received++;
      const decoder = decoding.createDecoder(data);
      if (decoding.readVarUint(decoder) === AWARENESS) {
        applyAwarenessUpdate(this.awareness, decoding.readVarUint8Array(decoder), this);
      } else {
        const reply = message(SYNC, (encoder) => sync.readSyncMessage(decoder, encoder, this.doc, this));
        if (reply.length > 1) this.outbox.push(reply);
      }
    }
  }

  async type(text) {
    this.text.insert(this.text.length, text);
    await settle();
  }

  names() {
    return Array.from(this.awareness.getStates().values(), ({ name }) => name).sort();
  }
}

/** Exchanges messages until no connected client has any left. */
async function settle() {
  for (;;) {
    const connected = clients.filter(({ socket }) => socket && !socket.closed);
    for (const client of connected) client.read();
    const sender = connected.find(({ outbox }) => outbox.length > 0);
    if (!sender) return;
    await sender.socket.send(sender.outbox.shift());
  }
}

const join = (name) => new Client(name).connect();
const rows = () => Object.keys(editor.$state()).length;

test("edits reach other clients, and survive an eviction", async () => {
  const [ada, bob] = [await join("ada"), await join("bob")];
  await ada.type("one ");
  editor.$evict();
  await bob.type("two");
  assert.equal(ada.text.toString(), "one two");
  editor.$evict();
  assert.equal((await join("eve")).text.toString(), "one two");
  assert.equal(await editor.text(), "one two");
  assert.equal(await world.object(Editor, "other").text(), "");
});

test("offline edits are merged on connect", async () => {
  const [ada, bob] = [await join("ada"), new Client("bob")];
  await ada.type("a");
  await bob.type("b");
  await bob.connect();
  assert.match(await editor.text(), /^(ab|ba)$/);
  for (const { text } of [ada, bob]) assert.equal(text.toString(), await editor.text());
});

test("the log is compacted, and keeps an update that waits for an earlier one", async () => {
  const [ada, bob] = [await join("ada"), new Client("bob")];
  await bob.type("early ");
  await bob.type("late ");
  const [early, late] = bob.outbox;
  await ada.socket.send(late);
  for (let count = 0; count < 210; count++) await ada.type("x");
  assert.ok(rows() < 20, `${rows()} rows`);
  editor.$evict();
  await ada.socket.send(early);
  assert.equal((await editor.text()).replace("early late ", ""), "x".repeat(210));
  assert.match(await editor.text(), /early late /);
});

test("a malformed message closes its socket and changes nothing", async () => {
  const ada = await join("ada");
  await ada.type("kept");
  const eve = new Client("eve");
  await eve.type("lost");
  // Yjs applies this update's insertion before it fails on the missing deletions.
  const truncated = message(SYNC, (encoder) => sync.writeUpdate(encoder, Y.encodeStateAsUpdate(eve.doc).slice(0, -1)));
  for (const data of [truncated, "text", Uint8Array.of(AWARENESS, 9)]) {
    const socket = await editor.$connect();
    await assert.rejects(socket.send(data));
    assert.ok(socket.closed);
  }
  assert.equal((await join("bob")).text.toString(), "kept");
});

test("an edit that makes the document too large is rejected, but deleted text does not count", async () => {
  const [ada, bob] = [await join("ada"), await join("bob")];
  const large = "x".repeat(2 << 20);
  await ada.type(large);
  ada.text.delete(0, large.length);
  await ada.type(large);
  await ada.type(large);
  assert.deepEqual(ada.socket.closed, { code: 4413, reason: "the document is too large" });
  assert.equal(bob.text.length, large.length);
  assert.equal((await join("eve")).text.length, large.length);
});

test("a cursor is shown to later clients, and removed when its socket closes", async () => {
  const [ada, bob] = [await join("ada"), await join("bob")];
  editor.$evict();
  const eve = await join("eve");
  for (const client of [ada, bob, eve]) assert.deepEqual(client.names(), ["ada", "bob", "eve"]);
  await bob.socket.close();
  await settle();
  const flo = await join("flo");
  for (const client of [ada, eve, flo]) assert.deepEqual(client.names(), ["ada", "eve", "flo"]);
});

test("a presence renewal reaches each client once, including its sender", async () => {
  const all = [await join("ada"), await join("bob"), await join("eve")];
  for (const client of all) client.received = 0;
  all[0].awareness.setLocalState(all[0].awareness.getLocalState());
  await settle();
  assert.deepEqual(all.map(({ received }) => received), [1, 1, 1]);
});

test("a presence that is too large to store is still relayed", async () => {
  const [ada, name] = [await join("ada"), "é".repeat(1500)];
  await join(name);
  assert.deepEqual(ada.names(), ["ada", name]);
});
