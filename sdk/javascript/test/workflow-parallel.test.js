// Combined steps, `step.call` and resident runs.

import assert from "node:assert/strict";
import { beforeEach, describe, it } from "node:test";

import { call, Conflict, internal } from "@shardloom/guest";
import { Workflow } from "@shardloom/guest/workflow";

import { world } from "../testing/world.js";
import { randomOf } from "./random.js";
import { assertStalled, outline, ownState, started, workflowOf } from "./workflow/runs.js";

beforeEach(() => world.reset());

describe("combined steps", () => {
  it("overlap their sleeps and waits with bodies", async () => {
    const run = await started((step) => Promise.all([step.sleep("a", "1m"), step.sleep("b", "1m"), step.waitFor("go"), step.do("c", () => 3)]));
    await run.signal("go", 2);
    await world.advance("1m");
    assert.deepEqual((await run.status()).result, [null, null, 2, 3]);
  });

  it("start over several turns if there are many", async () => {
    const run = await started(async (step) => (await Promise.all(Array.from({ length: 250 }, () => step.sleep("pause", "1m")))).length);
    await world.advance("1m");
    assert.equal((await run.status()).result, 250);
  });

  for (const order of [["a", "b"], ["b", "a"]]) {
    it(`replay a race with the same winner, ${order[0]}`, async () => {
      const winners = [];
      const run = await started(async (step) => {
        winners.push(await Promise.race([step.waitFor("a"), step.waitFor("b")]));
        await step.sleep("pause", "1m");
      });
      for (const name of order) await run.signal(name, name);
      await world.advance("1m");
      assert.deepEqual([winners, await outline(run)], [[order[0], order[0]], ["a completed", "b completed", "pause completed"]]);
    });
  }

  it("stall if a race's loser has taken the signal of a later wait, and keep it for the fix", async () => {
    let isFixed = false;
    const run = await started(async (step) => {
      const go = step.waitFor("go");
      await Promise.race([go, step.sleep("patience", 0)]);
      await step.sleep("pause", "1m");
      return [isFixed && (await go), await step.waitFor("go", { timeout: 0 })];
    });
    await run.signal("go", "kept");
    await world.advance("1m");
    await assertStalled(run, "mistake", /loses a race/);
    isFixed = true;
    await run.$resume();
    await world.advance(0);
    assert.deepEqual((await run.status()).result, ["kept", null]);
  });

  it("stall if two wait for one signal", async () => {
    await assertStalled(await started((step) => Promise.all([step.waitFor("a"), step.waitFor("a")])), "mistake", /two steps wait/);
  });
});

describe("step.call", () => {
  class Shop extends Workflow {
    run(step, method, count, workload = world.place.workload) {
      return step.call("reserve", workload, "stock")[method](count).catch((error) => [error.code, error.cause.message]);
    }
    @internal reserve(count) {
      this.state.set("reserved", (this.state.get("reserved") ?? 0) + count);
      if (count === 0) throw new Conflict("sold out");
      return "x".repeat(count);
    }
    @call forge(ticket) {
      this.send("k").$reply(ticket, { result: "forged" });
    }
    @call forget() {
      this.erase();
    }
  }
  const [run, stock] = [world.object(Shop, "k"), world.object(Shop, "stock")];
  async function settle() {
    await world.advance(0);
    const replies = await world.deliver();
    await world.advance(0);
    return replies;
  }

  it("returns the result, or the failure without its writes", async () => {
    for (const [count, result, state] of [[2, "xx", { reserved: 2 }], [0, ["conflict", "sold out"], {}]]) {
      world.reset();
      await run.start("reserve", count);
      await settle();
      assert.deepEqual([(await run.status()).result, ownState(stock)], [result, state]);
    }
  });

  it("stalls after its timeout, is never sent again, and continues with a late reply", async () => {
    await run.start("reserve", 1);
    for (let round = 0; round < 2; round++) {
      await run.$resume();
      await world.advance("10m");
      await assertStalled(run, "timeout");
    }
    await settle();
    assert.deepEqual([(await run.status()).result, ownState(stock)], ["x", { reserved: 1 }]);
  });

  it("ignores a reply from another sender", async () => {
    const { id } = await run.start("reserve", 1, "other");
    await stock.forge(`${id}:0:1`);
    assert.equal((await settle()).length, 1);
    assert.deepEqual(await outline(run), ["reserve waiting"]);
  });

  it("ignores a reply for an erased run", async () => {
    await run.start("reserve", 1);
    await world.advance(0);
    await run.forget();
    await run.start("reserve", 2);
    await settle();
    assert.deepEqual([(await run.status()).result, ownState(stock)], ["xx", { reserved: 3 }]);
  });

  it("leaves a dead letter for a large reply or an unknown method", async () => {
    for (const [method, pattern] of [["reserve", /bytes/], ["missing", /no public method/]]) {
      world.reset();
      await run.start(method, 1024 * 1024);
      assert.match((await settle())[0].val, pattern);
      assert.deepEqual([await outline(run), ownState(stock)], [["reserve waiting"], {}]);
    }
  });

  it("stalls without a grant", async () => {
    world.grants = [];
    await run.start("reserve", 1, "other");
    await settle();
    await assertStalled(run, "host", /--grant call:other/);
    world.grants = undefined;
    await run.$resume();
    await settle();
    assert.equal(world.messages().length, 1);
  });
});

it("a resident run replays only after it has lost its instance (F14)", async () => {
  world.classes.replaysWorkflows = false;
  let replays = 0;
  async function count(step) {
    replays++;
    for (let index = 0; index < 20; index++) {
      await step.do("add", () => this.state.set("sum", (this.state.get("sum") ?? 0) + 1));
      if (index % 10 === 5) await step.waitFor("go");
    }
  }
  const run = world.object(workflowOf(count, { settings: { resident: true } }), "k");
  await run.start();
  for (const evicts of [false, true]) {
    await world.advance(0);
    if (evicts) run.$evict();
    await run.signal("go");
  }
  await world.advance(0);
  assert.deepEqual([replays, ownState(run)], [2, { sum: 20 }]);
});

/** Runs many steps at once. Its result has them in the order in which they finished. */
class FanOut extends Workflow {
  static replays = 0;
  async run(step, plan) {
    FanOut.replays++;
    const finished = [];
    const start = ({ kind, time }, index) => {
      if (kind === "do") return step.do("work", () => index);
      if (kind === "call") return step.call("call", world.place.workload, "other", { timeout: "1h" }).echo(index);
      return kind === "sleep" ? step.sleep("sleep", time) : step.waitFor(`go/${index}`, { timeout: time });
    };
    await Promise.all(plan.map(async (one, index) => {
      const result = await start(one, index);
      finished.push([index, result ?? null]);
    }));
    return finished;
  }
  @internal echo(value) {
    return value;
  }
}

class ResidentFanOut extends FanOut {
  static settings = { resident: true };
}

for (let seed = 1; seed <= 12; seed++) {
  it(`many steps finish in the order of their events, seed ${seed}`, async () => {
    const random = randomOf(seed);
    const isResident = seed % 3 > 0;
    world.classes.replaysWorkflows = !isResident;
    const pickStep = () => ({ kind: random.pick(["do", "call", "sleep", "wait", "wait"]), time: 1000 * (1 + random.below(20)) });
    const plan = Array.from({ length: random.pick([6, 40, 130]) }, pickStep);
    const indexesOf = (...kinds) => [...plan.keys()].filter((index) => kinds.includes(plan[index].kind));
    const run = world.object(isResident ? ResidentFanOut : FanOut, "k");
    FanOut.replays = 0;
    await run.start(plan);
    await world.advance(0);

    const expected = new Map(indexesOf("do").map((index) => [index, index]));
    const [replyTime, evictionTime] = [random.below(20), random.below(20)];
    for (let time = 0; time < 20; time++) {
      if (time === evictionTime) run.$evict();
      if (time === replyTime) {
        await world.deliver();
        for (const index of indexesOf("call")) expected.set(index, index);
      }
      for (let count = random.below(4); count > 0; count--) {
        const index = random.below(plan.length);
        await run.signal(`go/${index}`, time);
        if (plan[index].kind === "wait" && !expected.has(index)) expected.set(index, time);
      }
      await world.advance(0);
      await world.advance(1000);
      for (const index of indexesOf("sleep", "wait")) if (!expected.has(index) && plan[index].time <= 1000 * (time + 1)) expected.set(index, null);
    }
    assert.deepEqual((await run.status()).result, [...expected]);
    if (isResident) assert.ok(FanOut.replays <= 2, `${FanOut.replays} replays`);
  });
}
