// The behavior that docs/design/workflows.md specifies, on the test host.

import assert from "node:assert/strict";
import { beforeEach, describe, it } from "node:test";

import { call, Conflict, Durable, Invalid, NotFound } from "@shardloom/guest";
import { StepError, Workflow } from "@shardloom/guest/workflow";

import { define } from "../src/class/definition.js";
import { ask } from "../testing/pipe.js";
import { world } from "../testing/world.js";
import { assertStalled, outline, ownState, started, workflowOf } from "./workflow/runs.js";

const API = "https://api.example.com/";

beforeEach(() => world.reset());

const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
const schemaOf = (type) => ({ "~standard": { version: 1, validate: (value) => (typeof value === type ? { value } : { issues: [{ message: `expected a ${type}` }] }) } });

function fail(message) {
  throw new Error(message);
}

function dropTimer() {
  ask("begin", "k", "");
  ask("cancel-timer", "$workflow");
  ask("end", "done");
}

async function assertFailed(run, pattern) {
  const { status, error } = await run.status();
  assert.equal(status, "failed");
  assert.match(error, pattern);
}

describe("a run", () => {
  it("stores the rows that the CLI reads", async () => {
    const start = world.now();
    const run = await started(async (step, a, b) => {
      const sum = await step.do("add", () => a + b);
      await step.sleep("pause", "1m");
      return [sum, await step.waitFor("go", { timeout: "1h" })];
    }, 1, 2);
    await run.signal("other", { a: 1 });
    await world.advance("1m");
    const [{ id }, later] = [await run.status(), start + 60_000];
    assert.deepEqual(run.$state(), {
      "$workflow/run": { id, status: "waiting", startedAt: start, updatedAt: later, stepIndex: 2, completions: 2, version: 1 },
      "$workflow/input": [1, 2],
      "$workflow/step/0000": { name: "add", count: 0, kind: "do", status: "completed", attempts: 1, startedAt: start, finishedAt: start, order: 0 },
      "$workflow/output/0000": 3,
      "$workflow/step/0001": { name: "pause", count: 0, kind: "sleep", status: "completed", attempts: 0, startedAt: start, finishedAt: later, order: 1 },
      "$workflow/step/0002": { name: "go", count: 0, kind: "wait", status: "waiting", attempts: 0, startedAt: later, wakeAt: later + 3_600_000 },
      "$workflow/signal/other/000000": { a: 1 },
      "$workflow/signals": { received: 1, taken: 0 },
    });

    await run.signal("go");
    await world.advance(0);
    const { steps, ...summary } = await run.status();
    assert.deepEqual(summary, { id, status: "completed", startedAt: start, updatedAt: later, result: [3, true], version: 1 });
    assert.deepEqual(steps.map(({ index }) => index), [0, 1, 2]);
    assert.deepEqual(world.timers("k"), []);
    assert.deepEqual(Object.keys(run.$state()).filter((key) => key.includes("signal")), []);
    const events = run.$events();
    assert.deepEqual(events.map(({ data }) => `${data.status} ${data.step?.name}`), ["running undefined", "running add", "sleeping pause", "waiting go", "completed undefined"]);
    assert.deepEqual(events.at(-1), { name: "status", data: summary });
  });

  it("starts once for equal input, and conflicts for other input", async () => {
    let runs = 0;
    const run = world.object(workflowOf((step, _, unit = "kg") => step.do("count", () => `${++runs} ${unit}`)), "k");
    assert.equal(await run.status(), null);
    const { id } = await run.start({ a: 1, b: [2] }, undefined);
    await world.advance(0);
    const again = await run.start({ b: [2], a: 1 });
    assert.deepEqual([again.id, again.result], [id, "1 kg"]);
    await assert.rejects(run.start({ a: 1 }), Conflict);
    assert.deepEqual(world.timers("k"), []);
  });

  it("finds steps by name and count, and replays copies of their results", async () => {
    const bodies = [];
    const shared = { n: 0 };
    const run = await started(async (step) => {
      const results = [];
      for (let round = 0; round < 3; round++) results.push(await step.do("same", () => (bodies.push(round), Object.assign(shared, { n: round }))));
      shared.n = 9;
      return [results, (await step.do("nothing", () => {})) === undefined, await step.do("null", () => null)];
    });
    assert.deepEqual(bodies, [0, 1, 2]);
    assert.deepEqual((await run.status()).result, [[{ n: 0 }, { n: 1 }, { n: 2 }], true, null]);
  });

  it("cannot catch the end of a turn", async () => {
    const seen = [];
    await started(async (step) => {
      try {
        await step.do("one", () => 1);
        await step.sleep("pause", "1s");
      } catch {
        seen.push("catch");
      } finally {
        seen.push("finally");
      }
    });
    assert.deepEqual(seen, []);
    await world.advance("1s");
    assert.deepEqual(seen, ["finally"]);
  });

  it("sleeps until a date, and accepts a delay that has become negative in a replay", async () => {
    const deadline = world.now() + 5000;
    const run = await started(async (step) => {
      await step.sleep("relative", deadline - Date.now());
      await step.sleep("absolute", new Date(deadline + 1000));
      await step.sleep("last", 1);
    });
    await world.advance(5999);
    assert.deepEqual(await outline(run), ["relative completed", "absolute sleeping"]);
    await world.advance(2);
    assert.equal((await run.status()).status, "completed");
  });

  it("keeps the last step's writes when the code after it throws", async () => {
    const run = await started(async function (step) {
      await step.do("write", () => this.state.set("a", 1));
      throw new Conflict(`${"x".repeat(1989)}😀`);
    });
    assert.deepEqual(ownState(run), { a: 1 });
    assert.equal((await run.status()).error, `Conflict: ${"x".repeat(1989)}\ufffd`);
  });

  it("stalls at its 1,001st step", async () => {
    const run = await started(async (step) => {
      for (;;) await step.sleep("again", 0);
    });
    await assertStalled(run, "mistake", /exceeds the limit of 1000 steps/);
    assert.equal((await run.status()).steps.length, 1000);
  });

  it("is erased after its retention, which frees the key and changes step.key (review case 17)", async () => {
    const keys = [];
    const run = world.object(workflowOf((step) => step.do("pay ü", () => void keys.push(step.key)), { retention: "7d" }), "k");
    const first = await run.start(1);
    await world.advance(7 * 86_400_000 - 1);
    assert.equal((await run.status()).status, "completed");
    await world.advance(1);
    assert.deepEqual(run.$state(), {});
    const second = await run.start(2);
    await world.advance(0);
    assert.notEqual(first.id, second.id);
    assert.deepEqual(keys, [first, second].map(({ id }) => `${id}:pay%20%C3%BC:0`));
  });
});

describe("a failed attempt", () => {
  it("writes nothing but its error (review case 4)", async () => {
    const run = await started(async function (step) {
      await step.do("before", () => this.state.set("kept", 1));
      await step.do("flaky", async () => {
        this.state.set(`attempt ${step.attempt}`, true);
        this.state.delete("kept");
        this.timer(`timer ${step.attempt}`, "1h").cancel();
        this.send("other", "key").note(step.attempt);
        this.publish("attempt", step.attempt);
        await sleep(0);
        if (step.attempt === 1) fail("try again");
      });
    });
    const written = () => [ownState(run), world.timers("k").map(({ name }) => name), world.messages().length, run.$events().filter(({ name }) => name === "attempt").length];
    assert.deepEqual(written(), [{ kept: 1 }, ["$workflow"], 0, 0]);
    const { status, step } = await run.status();
    assert.deepEqual([status, step.status, step.attempts, step.error], ["running", "retrying", 1, "Error: try again"]);
    await world.advance("2s");
    assert.deepEqual(written(), [{ "attempt 2": true }, ["timer 2"], 1, 1]);
    assert.equal((await run.status()).steps[1].error, undefined);
  });

  it("does not store a change to a socket's data", async () => {
    class Flow extends Workflow {
      onConnect(socket) {
        socket.data = { count: 0 };
      }
      onMessage(socket) {
        return socket.data;
      }
      run(step) {
        return step.do("count", () => {
          this.sockets.list()[0].data.count++;
          if (step.attempt === 1) fail("try again");
        });
      }
    }
    const run = world.object(Flow, "k");
    const socket = await run.$connect();
    await run.start();
    await world.advance("1s");
    await socket.send("?");
    assert.deepEqual(socket.receivedJson(), [{ count: 1 }]);
  });

  for (const [options, expected] of [
    [undefined, [0, 1000, 3000, 7000, 15_000, 31_000]],
    [{ retries: 3, backoff: "10s", maxBackoff: "25s" }, [0, 10_000, 30_000, 55_000]],
    [{ retries: 2, backoff: "10m" }, [0, 600_000, 1_200_000]],
    [{ retries: 0 }, [0]],
  ]) {
    it(`is retried with backoff for ${JSON.stringify(options)}`, async () => {
      const [start, times, keys] = [world.now(), [], new Set()];
      const run = await started((step) => step.do("down", options, () => (times.push(Date.now() - start), keys.add(step.key), fail("down"))));
      await world.advance("1h");
      assert.deepEqual([times, keys.size], [expected, 1]);
      if (options?.retries === undefined) await assertStalled(run, "retries");
      else await assertFailed(run, /^StepError: step "down" failed: Error: down$/);
    });
  }

  it("is not retried after a Failure, and run can compensate", async () => {
    const errors = [];
    const run = await started(async function (step) {
      await step.do("charge", () => Promise.reject(new Invalid("declined"))).catch((error) => errors.push(error));
      await step.do("release", () => this.state.set("released", true));
    });
    assert.deepEqual(await outline(run), ["charge failed", "release completed"]);
    assert.deepEqual(errors.map((error) => [error instanceof StepError, error.step, error.reason]), Array(2).fill([true, "charge", "Invalid: declined"]));
  });

  it("is retried if a query failed, but not if it was declined", async () => {
    for (const [error, status] of [["failed", "retrying"], ["declined", "failed"]]) {
      world.reset();
      world.answersOf("other", "key", "get", { error });
      const run = await started(function (step) {
        return step.do("ask", () => this.query("other", "key").get());
      });
      assert.deepEqual(await outline(run), [`ask ${status}`]);
    }
  });

  it("is not retried if its result is not JSON or is too large", async () => {
    for (const [result, pattern] of [[{ at: new Date() }, /must be JSON, but the value at \.at is of type Date/], ["x".repeat(1 << 20), /limit is 1048576/]]) {
      world.reset();
      const run = await started(function (step) {
        return step.do("bad", () => (this.state.set("a", 1), result));
      });
      await assertStalled(run, "mistake", pattern);
      assert.deepEqual(ownState(run), {});
    }
    world.reset();
    await assertStalled(await started(() => new Map()), "mistake", /the result of run must be JSON/);
  });

  it("times out, and its request is abandoned", async () => {
    world.answers(API, { body: "late", delay: 60_000 });
    const run = await started(function (step) {
      return step.do("slow", { timeout: "30s", retries: 1 }, async () => {
        this.state.set("a", 1);
        return (await fetch(API)).text();
      });
    });
    assert.equal((await run.status()).step.error, "TimeoutError: the attempt timed out after 30000 ms");
    assert.deepEqual(ownState(run), {});
    world.answers(API, { body: "in time", delay: 29_000 });
    await world.advance("1m");
    assert.equal((await run.status()).result, "in time");
  });

  it("cannot write from work that it left running", async () => {
    let late;
    const run = await started(async function (step) {
      const { state } = this;
      const body = () => {
        late = sleep(10).then(() => state.set("late", true)).catch((error) => error);
        fail("early");
      };
      await step.do("leaky", { retries: 0 }, body).catch(() => late);
    });
    assert.match((await late).message, /only inside the body of step.do/);
    assert.deepEqual(ownState(run), {});
  });

  it("is not counted if the node has no free connection (review case 23)", async () => {
    world.answers(API, { error: "connection-limit-reached" });
    const wrapped = () => fetch(API).catch((cause) => Promise.reject(new Error("Connection error.", { cause })));
    const run = await started((step) => step.do("request", { retries: 0 }, wrapped));
    await world.advance("19s");
    const { step } = await run.status();
    assert.deepEqual([step.status, step.attempts, step.deferrals], ["retrying", 0, 20]);
    await world.advance("1s");
    await assertFailed(run, /Connection error/);
  });

  it("shows as a dead letter after ten traps (review case 4)", async () => {
    const run = await started((step) => step.do("trap", () => fail("first attempt")));
    const trap = () => ask("next-timer", BigInt(world.now() + 3_600_000)).length > 0 && ask("end", "failed");
    for (let traps = 0; traps < 10; traps++) {
      assert.equal((await run.status()).deadLetter, undefined);
      trap();
    }
    const { deadLetter, stalled } = await run.status();
    assert.deepEqual([deadLetter, stalled], [true, true]);
    assert.equal(await run.cancel(), true);
    assert.deepEqual(world.timers("k"), []);
  });
});

describe("misuse", () => {
  const USES = {
    "a write": (self) => self.state.set("a", 1),
    "a read": (self) => self.state.get("a"),
    "a list": (self) => self.state.list(),
    "a timer": (self) => self.timer("t", 1).cancel(),
    "a message": (self) => self.send("other").cancel(),
    "a query": (self) => self.query("other").status(),
    "an event": (self) => self.publish("e", 1),
    "a hint": (self) => self.hint("e", 1),
    "an erasure": (self) => self.erase(),
    "a broadcast": (self) => self.sockets.broadcast("a"),
    "a request": () => fetch(API),
    "the status": (self) => self.status(),
    "step.key": (_, step) => step.key,
  };
  for (const [name, use] of Object.entries(USES)) {
    it(`of ${name} outside a step stalls the run`, async () => {
      const run = await started(async function (step) {
        await step.do("first", () => 1);
        use(this, step);
      });
      await assertStalled(run, "mistake", /only inside the body of step.do/);
    });
  }

  const CONCURRENT = {
    "a nested step": (step, body) => step.do("a", () => (body(), step.do("b", body))),
    "a missing await": async (step, body) => (step.do("a", body), await step.do("b", body)),
  };
  for (const [name, use] of Object.entries(CONCURRENT)) {
    it(`of ${name} stalls the run even if it is caught (review case 12)`, async () => {
      const run = await started(async function (step) {
        try {
          await use(step, () => this.state.set("a", 1));
        } catch {
          return "caught";
        }
      });
      await assertStalled(run, "mistake", /"b"\) started .* step.do\("a"\)/);
      assert.deepEqual(ownState(run), {});
    });
  }

  for (const [use, pattern] of [
    [(step) => void step.do("a", () => 1), /run returned without awaiting step.do\("a"\)/],
    [(step) => ["b"].forEach(async (name) => await step.do(name, () => 1)), /run returned without awaiting step.do\("b"\)/],
    [(step) => step.call("a", "stock", "tea"), /has no method to call/],
    [(step) => step.do(() => 1), /first argument must be the step's name/],
    [(step) => step.do("a", Promise.resolve()), /must be a function/],
    [(step) => step.do("a", { retry: 1 }, () => 1), /no option "retry"/],
    [(step) => step.do("a", { retries: { limit: 1 } }, () => 1), /retries .* must be a whole number, not an object: write \{ retries: 3/],
    [(step) => step.do("a", { retries: 1.5 }, () => 1), /must be a whole number or Infinity, got 1.5/],
    [(step) => step.sleep("a", "1M"), /"M" can mean minutes or months/],
    [(step) => step.sleep("a", { minutes: 1 }), /got an object/],
    [(step) => step.sleep("a", new Date("garbage")), /is an invalid Date/],
    [(step) => Promise.race([step.waitFor("a"), sleep(2000)]), /a setTimeout in run cannot fire during step.waitFor\("a"\)/],
    [async (step) => (await step.do("a", () => 1), Promise.race([sleep(2000), step.sleep("b", "1h")])), /cannot fire during step.sleep\("b"\)/],
    [(step) => step.do("a", { timeout: "1h" }, () => 1), /between 1 ms and 14 minutes/],
    [(step) => step.sleep("5m"), /second argument of step.sleep\("5m"\) must be/],
    [(step) => step.waitFor("a", "5m"), /must be an object, such as \{ timeout/],
  ]) {
    it(`is explained: ${pattern.source}`, async () => assertStalled(await started(use), "mistake", pattern));
  }

  for (const [use, pattern] of [
    [function (step) { return step.do("a", { retries: 0 }, () => this.cancel()); }, /run cannot call this.cancel/],
    [function (step) { return step.do("a", { retries: 0 }, () => this.state.delete("$workflow/run")); }, /reserved/],
  ]) {
    it(`is explained: ${pattern.source}`, async () => assertFailed(await started(use), pattern));
  }

  it("does not include a timeout that a body leaves behind, or that has fired", async () => {
    const run = await started(async (step) => {
      await step.do("leaky", () => void sleep(60_000));
      await sleep(1);
      await step.waitFor("go");
    });
    assert.equal((await run.status()).status, "waiting");
  });

  it("of a schema whose output is not JSON is explained", async () => {
    const date = { "~standard": { version: 1, validate: (value) => ({ value: new Date(value) }) } };
    const run = world.object(workflowOf(() => {}, { input: [date], signals: { when: date } }), "k");
    await assert.rejects(run.start("2020-01-01"), /start, as its schemas return them, must be JSON/);
    await assert.rejects(run.signal("when", "2020-01-01"), /"when", as its schema returns it, must be JSON/);
  });

  it("of the class fails the build", () => {
    assert.throws(() => define(class Empty extends Workflow {}), /Empty extends Workflow, but has no method run/);
    assert.throws(() => define(class Own extends Workflow { run() {} start() {} }), /Own.start hides/);
    assert.throws(() => define(class Open extends Workflow { @call run() {} }), /must not have a decorator/);
    assert.throws(() => define(workflowOf(function* () {})), /is a generator/);
    for (const statics of [{ settings: { resident: true, background: true } }, { input: schemaOf("string") }, { signals: ["go"] }, { retention: "soon" }]) {
      assert.throws(() => define(workflowOf(() => {}, statics)), /remove background|input must|signals must|retention must/);
    }
  });

  it("of the turn's method is rejected", async () => {
    const run = await started(function (step) {
      return step.do("send", () => void this.send("k").$turn());
    });
    await assert.rejects(run.$turn(), /no public method/);
    assert.match((await world.deliver())[0].val, /only the timer/);
  });
});

describe("signals", () => {
  it("that arrive early or twice are taken in order, by exact name", async () => {
    const run = await started(async (step) => {
      await step.sleep("pause", "1s");
      return [await step.waitFor("a"), await step.waitFor("a"), await step.waitFor("a/000000"), await step.waitFor("a")];
    });
    for (const signal of [["a/000000", 0], ["a", false], ["a", null]]) assert.equal(await run.signal(...signal), true);
    await world.advance(999);
    assert.equal((await run.status()).status, "sleeping");
    await world.advance("1w");
    assert.deepEqual(world.timers("k"), []);
    await run.signal("a");
    await world.advance(0);
    assert.deepEqual((await run.status()).result, [false, null, 0, true]);
  });

  it("of another name do not move a timeout, and a late one is left for the next wait", async () => {
    const run = await started(async (step) => [(await step.waitFor("a", { timeout: "1m" })) ?? "none", await step.waitFor("a")]);
    await world.advance("59s");
    await run.signal("b");
    await world.advance("1s");
    await run.signal("a", "late");
    await world.advance(0);
    const { result, steps } = await run.status();
    assert.deepEqual([result, steps[0].timedOut, steps[1].timedOut], [["none", "late"], true, undefined]);
  });

  it("count only if they arrive before the timeout, even if the turn is late", async () => {
    for (const [early, expected] of [[false, ["none", "late"]], [true, ["early", "late"]]]) {
      world.reset();
      const run = await started(async (step) => [(await step.waitFor("a", { timeout: "1m" })) ?? "none", await step.waitFor("a")]);
      if (early) await run.signal("a", "early");
      dropTimer();
      await world.advance("1m");
      await run.signal("a", "late");
      await world.advance(0);
      assert.deepEqual((await run.status()).result, expected);
    }
  });

  it("are rejected before the start and beyond the limits, and dropped after the end", async () => {
    const run = world.object(workflowOf((step) => step.waitFor("end")), "k");
    await assert.rejects(run.signal("a"), NotFound);
    await assert.rejects(run.cancel(), NotFound);
    await run.start();
    for (const signal of [[], [""], ["x".repeat(129)], ["a", "x".repeat(65_535)]]) await assert.rejects(run.signal(...signal), Invalid);
    await run.signal("a");
    await run.cancel();
    assert.equal(await run.signal("a"), false);
    assert.deepEqual(Object.keys(run.$state()), ["$workflow/input", "$workflow/run"]);
  });

  it("from many messages are kept while the run is busy, and taken over several transactions", async () => {
    async function fanIn(step) {
      await step.do("send", () => {
        for (let index = 0; index < 150; index++) this.send(this.key).signal("part", index);
      });
      await step.sleep("busy", "1s");
      for (let index = 0; index < 150; index++) assert.equal(await step.waitFor("part"), index);
    }
    const run = world.object(workflowOf(fanIn, { settings: { limits: { changes: 400 } } }), "k");
    await run.start();
    await world.advance(0);
    await world.deliver();
    await world.advance("1s");
    assert.equal((await run.status()).status, "completed");
  });

  it("are limited to 1,000, which the last turn can delete even if its step changes as many rows as a call can", async () => {
    const run = await started(async function (step) {
      await step.sleep("busy", "1s");
      await step.do("write", () => {
        for (let row = 0; row < 1000; row++) this.state.set(`row ${row}`, row);
      });
      await step.waitFor("a");
    });
    for (let sent = 0; sent < 1000; sent++) await run.signal("a");
    await assert.rejects(run.signal("a"), Conflict);
    await world.advance("1s");
    assert.equal((await run.status()).status, "completed");
    assert.deepEqual(Object.keys(run.$state()).filter((key) => key.includes("signal")), []);
  });

  it("and input are validated, and callers are authorized", async () => {
    class Flow extends Workflow {
      static input = [schemaOf("string")];
      static signals = { go: schemaOf("number") };
      authorize() {
        return this.caller === "token:shop";
      }
      run(step) {
        return step.waitFor("go");
      }
    }
    const [run, anonymous] = [world.object(Flow, "k", { caller: "token:shop" }), world.object(Flow, "k")];
    await assert.rejects(run.start(1), /expected a string/);
    await run.start("a");
    for (const method of ["start", "signal", "cancel", "status"]) await assert.rejects(anonymous[method](), /not authorized/);
    await assert.rejects(run.signal("go"), /expected a number/);
    await assert.rejects(run.signal("og", 1), /no signal "og". The signals are: go/);
    await run.signal("go", 1);
    await world.advance(0);
    assert.equal((await run.status()).result, 1);
  });
});

describe("a deleted timer", () => {
  const WAITS = {
    "a sleep": (step) => step.sleep("pause", "1m"),
    "a wait with a timeout": (step) => step.waitFor("go", { timeout: "1m" }),
    "a retry": (step) => step.do("flaky", { backoff: "1m" }, () => step.attempt > 1 || fail("down")),
  };
  for (const [name, script] of Object.entries(WAITS)) {
    for (const resume of [["start"], ["signal", "other"]]) {
      it(`stalls ${name} until ${resume[0]} is called`, async () => {
        const run = await started(script);
        assert.equal((await run.status()).stalled, undefined);
        dropTimer();
        assert.equal((await run.status()).stalled, true);
        await run[resume[0]](...resume.slice(1));
        await world.advance("59s");
        const { stalled, step } = await run.status();
        assert.deepEqual([stalled, step.finishedAt], [undefined, undefined]);
        await world.advance("1s");
        const end = await run.status();
        assert.deepEqual([end.status, end.stalled], ["completed", undefined]);
      });
    }
  }

  it("stalls a wait without a timeout only if its signal has arrived", async () => {
    const run = await started(async function (step) {
      await step.waitFor("go");
      return step.do("look", () => this.status().stalled ?? "not stalled");
    });
    await run.signal("go/on");
    dropTimer();
    assert.equal((await run.status()).stalled, undefined);
    await run.signal("go");
    dropTimer();
    assert.equal((await run.status()).stalled, true);
    assert.equal((await run.start()).stalled, undefined);
    await world.advance(0);
    assert.equal((await run.status()).result, "not stalled");
  });
});

describe("cancel", () => {
  it("ends the run without resuming it", async () => {
    let hasResumed = false;
    const run = await started((step) => step.sleep("pause", "1h").finally(() => (hasResumed = true)));
    assert.deepEqual([await run.cancel("not needed"), await run.cancel("again")], [true, false]);
    await world.advance("2h");
    const { status, error } = await run.status();
    assert.deepEqual([status, error, await outline(run), hasResumed], ["cancelled", "not needed", ["pause cancelled"], false]);
  });

  it("is declared as interrupting", () => {
    assert.deepEqual(define(workflowOf(() => {}, { settings: { limits: { deadline_ms: 5 } } })).settings, {
      state_scope: "object",
      read_only: ["status"],
      host_only: ["$turn", "$compensate", "$reply"],
      interrupting: ["cancel"],
      timeout_ms: 900_000,
      limits: { deadline_ms: 5, changes: 4000 },
    });
  });
});

describe("another version (review case 11)", () => {
  async function deployed(Class) {
    const run = world.object(Class, "k");
    await run.status();
    return run;
  }

  it("skips steps that it does not know only if an operator says so", async () => {
    await started(async (step) => [await step.do("new", () => 1), await step.do("old", () => 2), await step.waitFor("new signal")]);
    const run = await deployed(workflowOf(async (step) => [await step.do("old", () => fail("ran again")), await step.waitFor("old signal")]));
    await run.signal("old signal", 3);
    await world.advance(0);
    await assertStalled(run, "diverged");
    await run.$resume({ skipUnreached: true });
    await world.advance(0);
    assert.deepEqual((await run.status()).result, [2, 3]);
    assert.deepEqual(await outline(run), ["new completed", "old completed", "new signal cancelled", "old signal completed"]);
  });

  it("stalls in a loop whose condition reads the clock", async () => {
    const run = await started(async (step) => {
      const deadline = await step.do("deadline", () => Date.now() + 2500);
      while (Date.now() < deadline) {
        await step.do("poll", () => {});
        await step.sleep("pause", "1s");
      }
      return step.do("give up", () => "late");
    });
    await world.advance("5s");
    await assertStalled(run, "diverged");
  });

  it("stalls on a known name of another kind", async () => {
    await started(async (step) => [await step.do("a", () => 1), await step.waitFor("go")]);
    const changed = await deployed(workflowOf((step) => step.sleep("a", 1)));
    await changed.signal("go");
    const [rejection] = (await world.advance(0)).slice(-1);
    assert.match(rejection.val, /the journal has step.do\("a"\) where this version calls step.sleep\("a"\)/);
    assert.equal((await changed.status()).deadLetter, true);
  });

  for (const place of ["during replay", "after a new step"]) {
    it(`stalls on a bug ${place}, and continues after a rollback`, async () => {
      const bodies = [];
      const version = (isBroken) => async (step, order) => {
        await step.do("pay", () => void bodies.push("pay"));
        if (isBroken && place === "during replay") void order.address.city;
        await step.sleep("pause", "1m");
        await step.do("pack", () => void bodies.push("pack"));
        if (isBroken) void order.address.city;
        return step.waitFor("go");
      };
      await (await started(version(false), {})).signal("go", "shipped");
      const broken = await deployed(workflowOf(version(true)));
      assert.match((await world.advance("1m")).at(-1).val, /^run threw TypeError: .*city.* workflow resume`$/);
      assert.equal((await broken.status()).stalled, true);

      const run = await deployed(workflowOf(version(false)));
      dropTimer();
      await run.start({});
      await world.advance(0);
      assert.deepEqual([(await run.status()).result, bodies], ["shipped", ["pay", "pack"]]);
    });
  }

  it("stalls on a bug before the first step", async () => {
    await assertStalled(await started((_, order) => order.address), "bug", /TypeError/);
  });

  it("that is not a workflow makes the timer a dead letter", async () => {
    await started((step) => step.sleep("pause", "1s"));
    await deployed(class Plain extends Durable { @call status() {} });
    await world.advance("1s");
    assert.deepEqual(world.timers("k").map(({ name, dueAt }) => [name, dueAt]), [["$workflow", undefined]]);
  });
});

it("a step sends the requests that it does not await", async () => {
  const notify = async () => {
    await null;
    await fetch(API);
    await fetch(API);
  };
  for (const body of [() => void notify(), async () => void notify()]) {
    world.reset();
    world.answers(API, { body: "sent", delay: 1000 });
    const run = world.object(workflowOf((step) => step.do("notify", body)), "k");
    await run.start();
    await world.advance("1h");
    assert.deepEqual([(await run.status()).status, world.fetched().length], ["completed", 2]);
  }
});
