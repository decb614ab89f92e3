// Runs workflows to their end or cancels them, and checks that each step's writes commit exactly once.

import assert from "node:assert/strict";

import { eventually } from "./run.js";

export async function runOrders(run, clients) {
  const committed = {};
  const start = (client) =>
    run.repeat(100, async (number) => {
      const [key, isCancelled] = [`order ${client}.${number}`, number % 3 === 2];
      const order = run.object("orders", key);
      await order.start(run.mock.url, isCancelled ? "hang" : "charge");
      await order.signal("approved");
      if (isCancelled) {
        await eventually(() => assert(run.mock.hanging.has(key), `${key} does not reach its last step`));
        assert.equal(await order.cancel(), true);
      }
      const { result, steps } = await eventually(async () => {
        const status = await order.status();
        assert.equal(status.status, isCancelled ? "cancelled" : "completed", JSON.stringify(status));
        return status;
      });
      assert.deepEqual(steps.map(({ status }) => status), ["completed", "completed", "completed", isCancelled ? "cancelled" : "completed"]);
      const [writes, names] = [await order.writes(), isCancelled ? ["reserve"] : ["reserve", "charge"]];
      const ticket = (name) => (result ?? { reserve: writes["tickets/reserve"] })[name];
      const expected = names.flatMap((name) => [[`runs/${name}`, 1], [`tickets/${name}`, ticket(name)]]);
      assert.deepEqual(writes, Object.fromEntries(expected), `${key} has the writes of the attempts whose results it returns`);
      for (const name of names) committed[`${key} ${name}`] = 1;
      run.count(isCancelled ? "cancelled runs" : "completed runs");
    });
  await Promise.all(Array.from({ length: clients }, (_, client) => start(client)));

  const messages = run.object("ledgers", "orders");
  await eventually(async () => assert.deepEqual((await messages.report()).tallies, committed, "each step sends its message once"));
  for (const [step, keys] of run.mock.stepKeys) assert.equal(keys.size, 1, `the attempts of ${step} had different keys`);
}
