// `@tldraw/sync-core`, through its wire protocol.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { PageRecordType, createTLSchema } from "@tldraw/tlschema";

import { Comparison } from "../comparison.js";

const CONNECT = { type: "connect", connectRequestId: "first", lastServerClock: 0, protocolVersion: 8, schema: createTLSchema().serialize() };

async function join(endpoint, name) {
  const peer = await endpoint.connect(`/${name}`);
  peer.send(CONNECT);
  return { peer, welcome: await peer.nextJson() };
}

/** The room batches messages by time, so the batches are flattened. */
async function receive(peer, count) {
  const messages = [];
  while (messages.length < count) messages.push(...(await peer.nextJson()).data);
  return messages;
}

describe("tldraw", () => {
  const comparison = new Comparison("tldraw");

  it("sends three quick changes to a peer, and keeps them across a failover", async () => {
    const name = await comparison.deployment.remoteName("Board", "board");
    const transcript = await comparison.check(async (endpoint, faults) => {
      const [ada, bob] = [await join(endpoint, name), await join(endpoint, name)];
      for (const number of [2, 3, 4]) {
        const page = PageRecordType.create({ id: `page:${number}`, name: `Page ${number}`, index: `a${number}` });
        ada.peer.send({ type: "push", clientClock: number, diff: { [page.id]: ["put", page] } });
      }
      const [results, patches] = [await receive(ada.peer, 3), await receive(bob.peer, 3)];
      bob.peer.send({ type: "ping" });
      const pong = await bob.peer.next();
      await faults.killOwner(`Board/${name}`);
      return { welcome: ada.welcome, results, patches, pong, later: (await join(endpoint, name)).welcome };
    });
    assert.deepEqual(transcript.patches.flatMap(({ diff }) => Object.keys(diff)), ["page:2", "page:3", "page:4"]);
    assert.ok("page:4" in transcript.later.diff);
  });
});
