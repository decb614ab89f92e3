// Runs random workflows under failed attempts, aborted turns, deploys, signals and cancellations, and compares them with
// a model. The model knows only the bodies that ran and the turns that committed. `WORKFLOW_SEED` repeats one case.

import assert from "node:assert/strict";
import { it } from "node:test";

import { Invalid } from "@shardloom/guest";

import { world } from "../testing/world.js";
import { randomOf } from "./random.js";
import { ownState, workflowOf } from "./workflow/runs.js";

const SEEDS = process.env.WORKFLOW_SEED ? [Number(process.env.WORKFLOW_SEED)] : Array.from({ length: 50 }, (_, index) => index + 1);
const NAMES = ["do a", "do a", "do b", "do c", "sleep a", "wait a", "wait b"];
const OUTCOMES = ["return", "return", "return", "throw", "throw", "hang", "failure", "no connection"];
const POLICY = { retries: 2, backoff: 1000, timeout: 50 };
const ACTIONS = 40;
const ABORT = new Error("the owner failed before the commit");

/** Returns each step of a program with its identity, which is its name and count. */
const identified = (program) => program.map((name, index) => ({ name, id: `${name}#${program.slice(0, index).filter((other) => other === name).length}` }));

class Model {
  /** The values of the attempts that succeeded, in order. */
  effects = [];
  /** @type {Map<string, { key: string, attempts: number, dueAt: number, end?: unknown }>} */
  steps = new Map();
  signals = { "wait a": [], "wait b": [] };
  isCancelled = false;

  /** Checks the bodies of one call, and applies them if it committed. */
  observe(bodies, hasCommitted) {
    assert.ok(bodies.length <= (this.isCancelled ? 0 : 1), "a turn runs at most one body, and none after a cancellation");
    for (const { id, key, attempt, time, outcome, value } of bodies) {
      if (!this.steps.has(id)) {
        assert.ok([...this.steps.values()].every((other) => other.key !== key), `${id} has another step's key`);
        this.steps.set(id, { key, attempts: 0, dueAt: 0 });
      }
      const step = this.steps.get(id);
      assert.deepEqual({ id, key, attempt, end: step.end, isDue: time >= step.dueAt }, { id, key: step.key, attempt: step.attempts + 1, end: undefined, isDue: true });
      if (!hasCommitted) continue;
      if (outcome !== "no connection") step.attempts++;
      step.dueAt = time + POLICY.backoff * (outcome === "no connection" ? 1 : 2 ** (step.attempts - 1));
      if (outcome === "return") this.effects.push((step.end = value));
      else if (outcome === "failure" || step.attempts > POLICY.retries) step.end = "failed";
    }
  }

  /** Checks the result of a program, which has one entry for each step. */
  checkResult(program, results) {
    assert.equal(results.length, program.length);
    const pending = structuredClone(this.signals);
    for (const [index, { name, id }] of identified(program).entries()) {
      if (name.startsWith("do")) assert.equal(results[index], this.steps.get(id).end);
      else if (results[index] !== null) assert.equal(results[index], pending[name].shift());
    }
  }
}

async function simulate(seed, totals) {
  const random = randomOf(seed);
  const model = new Model();
  const bodies = [];
  let lastValue = 0;

  async function body(self, step, id) {
    const [outcome, value] = [random.pick(OUTCOMES), ++lastValue];
    bodies.push({ id, key: step.key, attempt: step.attempt, time: Date.now(), outcome, value });
    self.state.set("effects", [...(self.state.get("effects") ?? []), value]);
    self.timer(`effect ${value}`, "100w").cancel();
    if (random.chance(0.5)) await new Promise((resolve) => setTimeout(resolve, 5));
    self.send("other", "key").effect(value);
    self.publish("effect", value);
    if (outcome === "throw") throw new Error("down");
    if (outcome === "failure") throw new Invalid("declined");
    if (outcome === "no connection") throw Object.assign(new TypeError("no slot"), { code: "connection-limit-reached" });
    if (outcome === "hang") await new Promise(() => {});
    return value;
  }

  const programs = Array.from({ length: 3 }, () => Array.from({ length: random.pick([3, 6, 9]) }, () => random.pick(NAMES)));
  const versions = programs.map((program, version) => {
    return workflowOf(async function (step) {
      const results = [];
      for (const { name, id } of identified(program)) {
        if (name.startsWith("do")) results.push(await step.do(name, POLICY, () => body(this, step, id)).catch(() => "failed"));
        else results.push((await (name.startsWith("sleep") ? step.sleep(name, 2000) : step.waitFor(name, { timeout: 3000 }))) ?? null);
      }
      return { version, results };
    });
  });

  world.reset();
  let abortRate = 0;
  // The test kit calls this between a handler's return and its commit.
  world.hosts.expectAllAnswered = () => {
    const isAborted = random.chance(abortRate);
    totals.abortedBodies += isAborted ? bodies.length : 0;
    model.observe(bodies.splice(0), !isAborted);
    if (isAborted) throw ABORT;
  };
  async function advance(milliseconds, rate) {
    abortRate = rate;
    await world.advance(milliseconds).catch((error) => error === ABORT || Promise.reject(error));
    abortRate = 0;
  }

  const events = [];
  let run = world.object(versions[0], "k");
  function checkWrites() {
    events.push(...run.$events().filter(({ name }) => name === "effect").map(({ data }) => data));
    const timers = world.timers("k").filter(({ name }) => name !== "$workflow").map(({ name }) => Number(name.split(" ")[1]));
    const written = { state: ownState(run).effects ?? [], timers: timers.sort((a, b) => a - b), messages: world.messages().map(({ body }) => JSON.parse(Buffer.from(body))[0]), events };
    assert.deepEqual(written, { state: model.effects, timers: model.effects, messages: model.effects, events: model.effects });
  }

  await run.start();
  for (let action = 0; action < ACTIONS; action++) {
    if (random.chance(0.2)) run = world.object(random.pick(versions), "k");
    // Starting again deploys the stub's version, and must change nothing else.
    if ((await run.start()).status === "completed") break;
    const name = random.pick(Object.keys(model.signals));
    if (random.chance(0.2) && (await run.signal(name, `signal ${action}`))) model.signals[name].push(`signal ${action}`);
    if (random.chance(0.01)) model.isCancelled ||= await run.cancel();
    // The versions are unrelated programs, so the journal check often stalls the run.
    await run.$resume({ skipUnreached: true });
    await advance(random.pick([0, 500, 1500]), 0.25);
    checkWrites();
  }
  do await advance(3_600_000, 0);
  while (await run.$resume({ skipUnreached: true }));
  checkWrites();

  const { status, result, steps } = await run.status();
  assert.equal(status, model.isCancelled ? "cancelled" : "completed");
  assert.ok(steps.every(({ finishedAt }) => finishedAt !== undefined));
  if (result !== undefined) model.checkResult(programs[result.version], result.results);
  totals.effects += model.effects.length;
  totals.cancelled += Number(model.isCancelled);
  totals.changedVersion += Number(result?.version > 0);
}

it("a step's result and writes commit exactly once (promise 8)", async (test) => {
  const totals = { effects: 0, abortedBodies: 0, cancelled: 0, changedVersion: 0 };
  for (const seed of SEEDS) await simulate(seed, totals).catch((cause) => Promise.reject(new Error(`WORKFLOW_SEED=${seed}: ${cause.message}`, { cause })));
  test.diagnostic(JSON.stringify(totals));
  if (SEEDS.length > 1) assert.ok(Object.values(totals).every((total) => total > 0), "the generator has missed a kind of case");
});
