// The order and the cost of the timeouts of one call.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { serve } from "../src/index.js";
import { Clock } from "../testing/clock.js";
import { world } from "../testing/world.js";
import { randomOf } from "./random.js";

const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

beforeEach(() => world.reset());

test("generated timeouts fire in order and on time, with their microtasks between them", async () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = randomOf(seed).below;
    const plan = Array.from({ length: 60 }, (_, index) => ({ index, delay: 1 + random(15), victim: random(120) }));
    const expected = [];
    const cleared = new Set();
    for (const { index, delay, victim } of plan.toSorted((one, other) => one.delay - other.delay)) {
      if (cleared.has(index)) continue;
      expected.push([index, delay]);
      cleared.add(victim);
    }
    const fired = [];
    const handler = serve(async () => {
      const start = Date.now();
      const timeouts = plan.map(({ index, delay, victim }) =>
        setTimeout(async () => {
          fired.push([index, Date.now() - start]);
          await Promise.resolve().then();
          clearTimeout(timeouts[victim]);
        }, delay),
      );
      await sleep(20);
    });
    await world.call(handler, "key");
    assert.deepEqual(fired, expected, `seed ${seed}`);
  }
});

test("the number of host waits does not grow with the number of timeouts", async (context) => {
  const waitFor = context.mock.method(Clock.prototype, "waitFor");
  let count = 0;
  const handler = serve(async () => {
    for (let index = 0; index < 1000; index++) clearTimeout(setTimeout(() => count--, 5));
    for (let index = 0; index < 1000; index++) setTimeout(() => count++, 10);
    await sleep(20);
  });
  await world.call(handler, "key");
  assert.equal(count, 1000);
  assert.ok(waitFor.mock.callCount() < 10, `${waitFor.mock.callCount()} waits`);
});

test("a chain of timeouts without a delay lets a response arrive", async () => {
  world.answers("https://example.com/", { body: "ok", delay: 5 });
  const handler = serve(async () => {
    let status;
    void fetch("https://example.com/").then((response) => (status = response.status));
    while (status === undefined) await sleep(0);
    return `${status}`;
  });
  assert.equal((await world.call(handler, "key")).text, "200");
});
