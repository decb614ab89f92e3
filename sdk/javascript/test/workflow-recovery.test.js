// Stalls, the journal check, resuming and compensation.

import assert from "node:assert/strict";
import { beforeEach, describe, it } from "node:test";

import { Conflict, Invalid, NotFound } from "@shardloom/guest";

import { world } from "../testing/world.js";
import { randomOf } from "./random.js";
import { assertStalled, outline, started, workflowOf } from "./workflow/runs.js";

const reject = (error) => Promise.reject(error);

beforeEach(() => world.reset());

/** Deploys a version, and starts the run unless it has started. */
async function deploy(script, statics) {
  const run = world.object(workflowOf(script, statics), "k");
  await run.start();
  await world.advance(0);
  return run;
}

async function resume(run, options) {
  assert.equal(await run.$resume(options), true);
  await world.advance("1h");
  return run.status();
}

async function signal(run, name = "go") {
  await run.signal(name);
  return world.advance("1h");
}

describe("a bad deploy", () => {
  it("cannot make a saga refund and then ship (F1)", async () => {
    const bodies = [];
    const saga = (hasBug) => async (step) => {
      const payment = await step.do("charge", () => void bodies.push("charge"));
      try {
        await step.waitFor("go");
        if (hasBug) void payment.address;
        await step.do("ship", () => bodies.push("ship"));
      } catch (error) {
        await step.do("refund", () => bodies.push("refund"));
        throw error;
      }
    };
    await signal(await deploy(saga(true)));
    const run = await deploy(saga(false));
    await resume(run);
    await assertStalled(run, "diverged", /step.do\("refund"\)/);
    assert.deepEqual(bodies, ["charge", "refund"]);
    assert.equal((await resume(run, { skipUnreached: true })).status, "completed");
  });

  for (const [bug, outcome] of [["range", "stalled"], ["option", "stalled"], ["decision", "rejected"]]) {
    it(`with a ${bug} leaves a run ${outcome}, which resumes with its signals (F2, F8)`, async () => {
      let charges = 0;
      const version = (kind) => async (step) => {
        await step.do("charge", kind === "option" ? { timeout: "15m" } : {}, () => ++charges);
        if (kind === "range") new Date(NaN).toISOString();
        if (kind === "decision") throw new NotFound("no such item");
        return step.waitFor("go");
      };
      await deploy(version());
      const replies = await signal(await deploy(version(bug)));
      assert.deepEqual(replies.flatMap(({ headers = [] }) => headers.filter(([name]) => name === "shardloom-outcome")), [["shardloom-outcome", outcome]]);
      const run = await deploy(version());
      const { status, result, stall, error } = await resume(run);
      assert.deepEqual([status, result, stall, error, charges, await run.$resume()], ["completed", true, undefined, undefined, 1, false]);
    });
  }

  it("that renames a finished step does not repeat it", async () => {
    let charges = 0;
    const version = (name) => async (step) => [await step.do(name, () => ++charges), await step.waitFor("go")];
    await deploy(version("charge"));
    const run = await deploy(version("charge card"));
    await signal(run);
    await assertStalled(run, "diverged");
    assert.deepEqual([(await resume(await deploy(version("charge")))).status, charges], ["completed", 1]);
  });

  it("cannot skip a step that followed a failed one", async () => {
    const version = (undoes) => async (step) => {
      await step.do("ship", () => reject(new Invalid("no"))).catch(() => undoes && step.do("refund", () => 1));
      await step.waitFor("go");
    };
    await deploy(version(true));
    const run = await deploy(version(false));
    await signal(run);
    await assertStalled(run, "diverged");
  });

  it("is avoided by step.patched, which is true only in runs that have not passed it", async () => {
    const rest = async (step) => [await step.do("charge", () => 1), await step.waitFor("go")];
    const patched = async (step) => {
      if (step.patched("check")) await step.do("check", () => 1);
      await rest(step);
      return step.patched("check");
    };
    for (const [first, expected] of [[rest, false], [patched, true]]) {
      world.reset();
      await deploy(first);
      const run = await deploy(patched);
      await signal(run);
      assert.equal((await run.status()).result, expected);
    }
  });
});

describe("resume", () => {
  for (const [options, status] of [[{}, "running"], [{ retries: 5 }, "failed"]]) {
    it(`gives a ${status} step its retries back, with the same key (F4)`, async () => {
      const keys = [];
      const run = await deploy((step) => step.do("ship", options, () => keys.push(step.key) === 12 || reject(new Error("down"))));
      await world.advance("1h");
      assert.deepEqual([(await run.status()).status, keys.length], [status, 6]);
      assert.deepEqual([(await resume(run)).status, keys.length, new Set(keys).size], ["completed", 12, 1]);
    });
  }

  it("continues after an error of the host, which is retried and never caught (F3)", async () => {
    world.grants = [];
    const run = await started(function (step) {
      return step.do("tell", { retries: 2 }, () => this.send("other", "k").note()).catch(() => "caught");
    });
    await world.advance("1h");
    await assertStalled(run, "host", /failed 3 time.*--grant call:other/);
    world.grants = undefined;
    assert.deepEqual([(await resume(run)).result, world.messages().length], [undefined, 1]);
  });

  it("conflicts once a later step has started", async () => {
    let caught;
    const run = await started(async (step) => {
      await step.do("ship", () => reject(new Conflict("sold out"))).catch((error) => (caught = error));
      await step.do("refund", () => 1);
      throw caught;
    });
    await assert.rejects(run.$resume(), /step "refund" started after step "ship"/);
    assert.deepEqual([caught.code, caught.cause.name, caught.cause.message], ["conflict", "Conflict", "sold out"]);
  });

  it("needs the rights to start and to cancel", async () => {
    for (const denied of ["start", "cancel"]) {
      const Flow = workflowOf(() => {});
      Flow.prototype.authorize = (method) => method !== denied;
      await assert.rejects(world.object(Flow, "k").$resume(), new RegExp(`not authorized to call ${denied}`));
    }
  });
});

describe("compensations", () => {
  it("run in reverse after a failure, stall if they fail, and delay the retention", async () => {
    let isDown = true;
    const bodies = [];
    const run = await deploy(async (step) => {
      step.compensate("release", () => bodies.push("release"));
      const room = await step.do("book", () => 7);
      step.compensate("refund", () => (isDown ? reject(new Invalid("down")) : bodies.push(`refund ${room}`)));
      await step.do("charge", () => reject(new Conflict("declined")));
    }, { retention: "1d" });
    await world.advance("1w");
    await assertStalled(run, "compensation", /refund/);
    assert.equal((await run.status()).compensating, true);
    isDown = false;
    const { status, compensating } = await resume(run);
    assert.deepEqual([status, compensating, bodies], ["failed", undefined, ["refund 7", "release"]]);
    await assert.rejects(run.$resume(), /compensation "release" has started/);
    await world.advance("1d");
    assert.equal(await run.status(), null);
  });

  it("run once after a cancellation during their step, and never after a stall", async () => {
    let refunds = 0;
    const run = await deploy(async (step) => {
      step.compensate("refund", () => refunds++);
      await step.do("charge", () => reject(new Error("no response")));
      step.compensate("recall", () => refunds++);
    });
    await world.advance("1h");
    assert.deepEqual([refunds, await run.cancel(), await run.cancel()], [0, true, false]);
    await world.advance("1h");
    assert.deepEqual([refunds, await outline(run)], [1, ["refund completed", "charge cancelled"]]);
  });

  it("survive every deploy that does not register them, even with skipUnreached", async () => {
    const refunds = [];
    const saga = (name) => (step) => (step.compensate(name, () => refunds.push(name)), step.waitFor("go"));
    const versions = [[(step) => step.waitFor("go"), "diverged"], [saga("renamed"), "diverged"], [() => reject(new Error("oops")), "bug"]];
    for (const [script, code] of versions) {
      world.reset();
      await deploy(saga("refund"));
      const run = await deploy(script);
      await run.cancel();
      await world.advance(0);
      await resume(run, { skipUnreached: true });
      await assertStalled(run, code, /refund|oops/);
      await resume(await deploy(saga("refund")));
      assert.deepEqual(refunds.splice(0), ["refund"]);
    }
  });
});

it("a renamed compensation stalls a run at its next replay, and is not stored", async () => {
  const saga = (name) => deploy((step) => (step.compensate(name, () => 1), step.waitFor("go")));
  await saga("refund");
  const run = await saga("renamed");
  await signal(run, "unrelated");
  await assertStalled(run, "diverged", /refund/);
  assert.deepEqual((await resume(await saga("refund"))).steps.map(({ name }) => name), ["refund", "go"]);
});

it("a missing step stalls a run even if it only continues to wait", async () => {
  await deploy(async (step) => [await step.do("check", () => 1), await step.waitFor("go")]);
  const run = await deploy((step) => step.waitFor("go"));
  await signal(run, "unrelated");
  await assertStalled(run, "diverged", /check/);
  await resume(run, { skipUnreached: true });
  await signal(run);
  assert.equal((await run.status()).result, true);
});

it("a new failure before a stored step is named, and compensates after one override", async () => {
  const saga = (validate) => async (step) => [step.compensate("refund", () => 1), await validate(), await step.do("charge", () => 1), await step.waitFor("go")];
  await deploy(saga(() => {}));
  const run = await deploy(saga(() => reject(new Conflict("new rule"))));
  await signal(run);
  await assertStalled(run, "diverged", /new rule/);
  const { status, steps } = await resume(run, { skipUnreached: true });
  assert.deepEqual([status, steps[0].status], ["failed", "completed"]);
});

it("a longer retention applies to runs that have already finished", async () => {
  await deploy(() => 1, { retention: "30m" });
  const run = await deploy(() => 1, { retention: "30d" });
  await world.advance("29d");
  assert.equal((await run.status()).result, 1);
  await world.advance("1d");
  assert.equal(await run.status(), null);
});

it("signals before the start are kept only for earlySignals", async () => {
  for (const [delay, status] of [["59m", "completed"], ["1h", "waiting"]]) {
    world.reset();
    const run = world.object(workflowOf((step) => step.waitFor("go"), { earlySignals: "1h" }), "k");
    await run.signal("go");
    await world.advance(delay);
    await run.start();
    await world.advance(0);
    assert.equal((await run.status()).status, status);
  }
});

it("an explicit undefined is no signal (F5)", async () => {
  const run = await started(function (step) {
    return step.do("send", () => assert.throws(() => this.send("other").signal("approved", undefined), /is undefined/));
  });
  assert.equal((await run.status()).status, "completed");
  await assert.rejects(run.signal("approved", undefined), /is undefined/);
});

it("no generated saga both refunds and ships, or repeats a completed body", async () => {
  const ends = new Set();
  for (let seed = 1; seed <= 60; seed++) {
    world.reset();
    world.classes.replaysWorkflows = false;
    const [random, done] = [randomOf(seed), []];
    const [usesCatch, isSoldOut, resident] = [random.chance(0.5), random.chance(0.3), random.chance(0.5)];
    const program = Array.from({ length: 4 }, () => random.pick(["do", "sleep", "wait", "all", "race"]));
    let isDown = false;
    const body = (name) => () => (isDown ? reject(new Error("down")) : done.push(name));
    const version = (bugAt, Bug) => async (step) => {
      if (!usesCatch) step.compensate("refund", body("refund"));
      await step.do("charge", body("charge"));
      try {
        for (const [index, kind] of program.entries()) {
          const work = (suffix) => step.do("work", Bug === undefined && bugAt === index ? { retry: 1 } : {}, body(index + suffix));
          if (kind === "do") await work("a");
          if (kind === "sleep") await step.sleep("pause", "5s");
          if (kind === "wait") await step.waitFor("go", { timeout: "9s" });
          if (kind === "all") await Promise.all([step.sleep("pause", "3s").then(() => work("a")), work("b").then(() => work("c"))]);
          if (kind === "race") await Promise.race([work("a"), step.sleep("pause", "2s")]);
          if (Bug !== undefined && bugAt === index) throw new Bug("bug");
        }
        await step.do("ship", isSoldOut ? () => reject(new Conflict("sold out")) : body("ship"));
      } catch (error) {
        if (usesCatch) await step.do("refund", body("refund"));
        throw error;
      }
    };
    const statics = { settings: { resident } };
    let run = await deploy(version(), statics);
    const tryResume = () => run.$resume().catch((error) => assert.ok(error instanceof Conflict));
    for (let action = 0; action < 8; action++) {
      if (random.chance(0.4)) isDown = !isDown;
      if (random.chance(0.5)) run = await deploy(version(random.pick([0, 1, 2, 3, 4, 5]), random.pick([TypeError, RangeError, undefined])), statics);
      if (random.chance(0.3)) await run.signal("go");
      if (random.chance(0.4)) await tryResume();
      await world.advance(random.pick([1000, 4000, 40_000]));
    }
    isDown = false;
    run = await deploy(version(), statics);
    await tryResume();
    await world.advance("1h");
    const { status, stall } = await run.status();
    const [end, report] = [stall?.code ?? status, `seed ${seed}: ${status} ${stall?.message} after ${done}`];
    ends.add(end);
    assert.equal(new Set(done).size, done.length, report);
    if (!usesCatch || end !== "diverged") assert.equal(end, isSoldOut ? "failed" : "completed", report);
    assert.equal(done.includes("ship"), end === "completed", report);
    if (end !== "diverged") assert.equal(done.includes("refund"), isSoldOut, report);
  }
  assert.deepEqual(ends, new Set(["completed", "failed", "diverged"]));
});
