import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Order from "./handler.js";

beforeEach(() => world.reset());

test("an approved order is shipped", async () => {
  const order = world.object(Order, "order-1");
  await order.start("tea");
  await world.advance(0); // Runs the steps that are due.
  assert.equal((await order.status())?.status, "waiting");

  await order.signal("approved", true);
  await world.advance(0);
  assert.equal((await order.status())?.result, "shipped tea");
});

test("an order expires after a day", async () => {
  const order = world.object(Order, "order-1");
  await order.start("tea");
  await world.advance("1d");
  assert.equal((await order.status())?.result, "not approved");
  assert.equal(order.$state().shipment, undefined);
});
