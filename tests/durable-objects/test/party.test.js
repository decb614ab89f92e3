// `partyserver` and `y-partyserver`.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import YProvider from "y-partyserver/provider";
import * as Y from "yjs";

import { until } from "../../page/nodes.js";
import { Comparison } from "../comparison.js";

/** Longer than a node keeps an idle instance. */
const IDLE_MS = 95_000;

async function chat(endpoint, party) {
  const path = `/parties/${party}/lobby`;
  const ada = await endpoint.connect(`${path}?_pk=ada&padding=${"x".repeat(4096)}`);
  const messages = [await ada.next()];
  const bob = await endpoint.connect(`${path}?_pk=bob`);
  messages.push(await bob.next());
  ada.send("hello");
  ada.send(Uint8Array.of(0, 255));
  messages.push(await bob.next(), await bob.next());
  const summary = await endpoint.json(path);
  await sleep(IDLE_MS);
  ada.socket.close(4001);
  const departure = await bob.nextJson();
  return { messages, summary, departure, closed: await ada.next() };
}

function openDocument(test, endpoint, name) {
  const document = new Y.Doc();
  const provider = new YProvider(endpoint.address, name, document, { party: "document", protocol: "ws", WebSocketPolyfill: endpoint.WebSocket, disableBc: true });
  const closes = [];
  provider.on("connection-close", (event) => closes.push(event.code));
  test.after(() => {
    provider.destroy();
    document.destroy();
  });
  return { text: document.getText(), provider, closes };
}

describe("PartyServer", () => {
  const comparison = new Comparison("party");

  it("keeps a 4 KB URL, and reports a close after 95 s idle, in both modes", async () => {
    await Promise.all(["awake", "hibernating"].map((party) => comparison.check((endpoint) => chat(endpoint, party))));
  });

  for (const fault of ["moveShard", "killOwner"]) {
    it(`recovers unsaved Yjs edits after ${fault}`, async (test) => {
      const name = await comparison.deployment.remoteName("Document", fault);
      const transcript = await comparison.check(async (endpoint, faults) => {
        const [ada, bob] = [openDocument(test, endpoint, name), openDocument(test, endpoint, name)];
        ada.text.insert(0, "one");
        await until("the first edit", () => bob.text.length === 3);
        bob.text.insert(3, " two");
        await until("the second edit", () => ada.text.length === 7);
        const savedBefore = await endpoint.json(`/?saved=${name}`);
        await faults[fault](`Document/${name}`);
        const saved = await until("the save", () => endpoint.json(`/?saved=${name}`), { timeoutMs: 60_000, pollMs: 500 });
        const closes = [...ada.closes];
        ada.provider.disconnect();
        bob.provider.disconnect();
        const later = openDocument(test, endpoint, name);
        await until("a later client", () => later.provider.synced);
        return { savedBefore, saved, later: later.text.toString(), "closes after a lost instance": closes };
      });
      assert.equal(transcript.savedBefore, "");
      assert.equal(transcript.later, "one two");
    });
  }
});
