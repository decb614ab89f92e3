// TinyBase's synchronizer and SQL persister.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { createMergeableStore } from "tinybase";
import { createWsSynchronizer } from "tinybase/synchronizers/synchronizer-ws-client";

import { until } from "../../page/nodes.js";
import { Comparison } from "../comparison.js";

async function join(endpoint, name) {
  const store = createMergeableStore();
  const synchronizer = await createWsSynchronizer(store, new endpoint.WebSocket(`ws://${endpoint.address}/${name}`));
  await synchronizer.startSync();
  return { store, leave: () => synchronizer.destroy() };
}

describe("TinyBase", () => {
  const comparison = new Comparison("tinybase");

  it("serves a client that joins after all have left and the owner has died", async () => {
    const name = await comparison.deployment.remoteName("Stores", "pets");
    const transcript = await comparison.check(async (endpoint, faults) => {
      const status = () => endpoint.json(`/?status=${name}`);
      const [ada, bob] = [await join(endpoint, name), await join(endpoint, name)];
      ada.store.setCell("pets", "fido", "species", "dog");
      await until("the first edit", () => bob.store.hasRow("pets", "fido"));
      bob.store.setCell("pets", "fido", "legs", 4);
      await until("the second edit", () => ada.store.hasCell("pets", "fido", "legs"));
      await Promise.all([ada.leave(), bob.leave()]);
      await until("an empty room", async () => (await status()).clients === 0);
      await faults.killOwner(`Stores/${name}`);
      const later = await join(endpoint, name);
      await until("the stored data", () => later.store.hasTables());
      await later.leave();
      return { saved: (await status()).saved, later: JSON.parse(later.store.getTablesJson()) };
    });
    assert.deepEqual(transcript.later, { pets: { fido: { species: "dog", legs: 4 } } });
  });
});
