// One class of an application, without the others. `application.test.js` runs this file.

import assert from "node:assert/strict";
import { test } from "node:test";

import { world } from "../../../testing/world.js";
import Shipping from "./handler.ts";

test("a class has the name, grants and links that its application gives it", async () => {
  for (const url of ["https://customer.example/", "http://localhost/"]) {
    world.answers(url);
    await world.object(Shipping, url).start(url);
  }
  await world.advance("61m");
  assert.deepEqual(world.fetched().map(({ url }) => url), ["https://customer.example/"]);
  assert.deepEqual([world.place.workload, world.messages().map(({ workload }) => workload)], ["shipping", ["stock"]]);
});
