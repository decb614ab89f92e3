// Sends sales and charges to the Durable Objects in `shop`, and checks that none takes effect twice.

import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { json } from "node:stream/consumers";

import { TIMEOUT_MS, eventually } from "./run.js";

/** Enough objects that most faults hit the owner of one. */
const [TILLS, TALLIES] = [8, 3];

/** Calls a method through a random node. This uses `node:http`, because `fetch` cannot set the host. */
async function call(run, path, ...args) {
  const node = run.nodes[Math.floor(Math.random() * run.nodes.length)];
  try {
    const sent = request(`${node}/${path}`, { method: "POST", headers: { host: "shop.localhost" }, signal: AbortSignal.timeout(TIMEOUT_MS) });
    const [response] = await once(sent.on("error", () => {}).end(JSON.stringify(args)), "response");
    return await json(response);
  } catch (error) {
    return { message: `${error}` };
  }
}

export async function runShop(run) {
  /** The outcome of each attempted sale, and the orders whose charge was acknowledged at the first attempt. */
  const [sales, charged] = [new Map(), []];

  const sell = (till) =>
    run.repeat(50, async (number) => {
      const sale = `${till}.${number}`;
      const outcome = await call(run, `Till/seller-${till}/sell`, `tally-${number % TALLIES}`, sale, number % 2 === 0);
      sales.set(sale, outcome);
      if (outcome.isDone) run.count("acknowledged sales");
      else if (outcome.executed === "unknown") run.count("unknown outcomes");
    });
  const charge = (till) =>
    run.repeat(50, async (number) => {
      const order = `${till}.${number}`;
      const attempt = () => call(run, `Till/cashier-${till}/charge`, order, run.mock.url, number % 2 === 0);
      const first = await attempt();
      if (first.isDone) return void charged.push(order);
      if (first.executed === "unknown") run.count("unknown outcomes");
      await eventually(async () => assert((await attempt()).isDone));
    });
  await Promise.all(Array.from({ length: TILLS }, (_, till) => Promise.all([sell(till), charge(till)])));

  const counts = {};
  for (let tally = 0; tally < TALLIES; tally++) {
    await eventually(async () => {
      const { isDone, result, message } = await call(run, `Tally/tally-${tally}/counts`);
      assert(isDone, message);
      Object.assign(counts, result);
    });
  }
  for (const [sale, count] of Object.entries(counts)) assert(count === 1 && sales.has(sale), `the sale ${sale} was counted ${count} times`);
  for (const [sale, { isDone, executed }] of sales) {
    if (isDone) assert(sale in counts, `the acknowledged sale ${sale} is lost`);
    if (executed === "no" || executed === "rolled-back") assert(!(sale in counts), `the sale ${sale} was rejected, but is counted`);
  }
  const charges = new Set(run.mock.charges);
  assert.equal(charges.size, run.mock.charges.length, "an order was charged twice");
  for (const order of charged) assert(charges.has(order), `the acknowledged order ${order} was not charged`);
  assert(run.counts["acknowledged sales"] > 0 && charged.length > 0, "no sale or no charge has succeeded");
}
