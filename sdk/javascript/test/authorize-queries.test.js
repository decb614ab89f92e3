// An `authorize` that queries another object, under the test kit. `cluster.test.js` runs the same class on a node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { world } from "../testing/world.js";
import Members from "./deployed/members.ts";

test("authorize queries an object before a query and a socket", async () => {
  world.reset();
  await world.object(Members, "org").join("ada");
  for (const key of ["project", "org"]) {
    const [ada, eve] = ["ada", "eve"].map((user) => world.object(Members, key, { headers: { "x-user": user } }));
    assert.deepEqual([await ada.has("ada"), await ada.size()], [key === "org", 1]);
    assert.deepEqual((await ada.$connect()).received(), ["welcome"]);
    await assert.rejects(eve.has("ada"), /not authorized to call has/);
    await assert.rejects(eve.$connect(), /not authorized to connect/);
  }
});
