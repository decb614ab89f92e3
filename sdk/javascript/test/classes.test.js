// Classes in handler tests.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { call, Conflict, Durable, internal, query } from "@shardloom/guest";

import { define } from "../src/class/definition.js";
import { handlerFor } from "../src/class/dispatch.js";
import { world } from "../testing/world.js";
import Probe from "./classes/probe.ts";
import { classScenarios } from "./classes/scenarios.js";

world.config.UNIT = "kg";
const { default: Cache } = await import("./classes/cache.ts");

beforeEach(() => world.reset());

/** Adapts a stub to the scenarios. */
function adapted(stub) {
  async function connect(params) {
    const socket = await stub.$connect({ params });
    const unread = [];
    return {
      send: (data) => socket.send(data),
      close: () => socket.close(),
      closed: () => socket.closed,
      next: () => (unread.push(...socket.received()), unread.shift()),
    };
  }
  const tagged = (error) => Promise.reject(Object.assign(error, { tag: error.tag ?? "trap" }));
  return new Proxy({}, { get: (_, name) => (name === "$connect" ? connect : (...values) => stub[name](...values).catch(tagged)) });
}

classScenarios({
  probe: (key, headers) => adapted(world.object(Probe, key, { headers })),
  cache: (key) => adapted(world.object(Cache, key)),
  async until(what, condition) {
    for (let round = 0; round < 3; round++) {
      await world.advance(1);
      await world.deliver();
      const result = await condition();
      if (result) return result;
    }
    throw new Error(`gave up waiting for ${what}`);
  },
});

test("events commit with the call, and ephemeral events do not", async () => {
  const probe = world.object(Probe, "ada");
  await world.object(Probe, "bob").add(9);
  await assert.rejects(probe.everything("reject"), Conflict);
  await probe.add(2);
  assert.deepEqual(probe.$events(), [{ name: "progress", data: "reject", ephemeral: true }, { name: "changed", data: 2 }]);
  assert.deepEqual(probe.$events(), []);
  assert.deepEqual(probe.$state(), { count: 2 });
});

test("a call can wait as long as its class declares", async () => {
  const probe = world.object(Probe, "ada");
  assert.equal(await probe.wait(119_000), "done");
  await assert.rejects(probe.wait(121_000), /still waiting after 2 minutes: raise the limit/);
});

test("a Failure makes a timer a dead letter, and any other error fails the test", async () => {
  const probe = world.object(Probe, "ada");
  await probe.schedule("timer", "reject");
  assert.deepEqual(await world.advance("1h"), [{ tag: "conflict", val: "rejected on purpose" }]);
  assert.deepEqual(world.timers("ada").map(({ dueAt }) => dueAt), [undefined]);
  await probe.schedule("message", "trap");
  await assert.rejects(world.deliver(), /trapped on purpose/);
  assert.equal(await probe.count(), 0);
});

test("values expire", async () => {
  const probe = world.object(Probe, "ada");
  await probe.storage();
  await world.advance("59m 59s");
  assert.deepEqual(await probe.read("b"), { key: "b" });
  await world.advance("1s");
  assert.deepEqual(probe.$state(), { raw: new Uint8Array([0, 255]) });
});

test("a resident object is dropped when it is idle or evicted", async () => {
  const cache = world.object(Cache, "ada");
  await cache.add(1);
  await world.advance("59s");
  assert.equal((await cache.add(1)).calls, 2);
  await world.advance("1m");
  assert.deepEqual(await cache.add(1), { total: 3, calls: 1 });
  cache.$evict();
  assert.deepEqual(await cache.add(1), { total: 4, calls: 1 });
});

test("a resident object stays after a denied call and an unknown method", async () => {
  class Guarded extends Durable {
    static settings = { resident: true };
    calls = 0;
    authorize(method) { return method !== "secret"; }
    @call count() { return ++this.calls; }
    @call secret() {}
  }
  const guarded = world.object(Guarded, "ada");
  await guarded.count();
  await assert.rejects(guarded.secret(), /not authorized/);
  await assert.rejects(guarded.missing(), /no public method/);
  assert.equal(await guarded.count(), 2);
});

test("a subscription without a method reports that the class accepts no sockets", () => {
  class Plain extends Durable { @query count() {} }
  const handler = handlerFor(define(Plain));
  const rejection = (headers) => {
    try {
      return world.ask(handler, "ada", "", headers);
    } catch (error) {
      return (error.payload ?? error).val;
    }
  };
  assert.match(rejection({ accept: "text/event-stream" }), /Plain does not accept WebSockets/);
  assert.match(rejection({}), /no public method "".*count/);
});

test("messages and queries reach other workloads, and authorize sees the caller", async () => {
  class Shop extends Durable {
    authorize() { return this.caller; }
    @call order(item) {
      this.send("billing", this.key).charge(this.query("catalog", item).price("EUR"), undefined);
      this.timer("nightly", { every: "1 day", first: "03:00", zone: "UTC" }).report();
    }
    @internal report() { this.state.set("reported", new Date().toISOString()); }
  }
  await assert.rejects(world.object(Shop, "ada").order("tea"), /not authorized to call order/);
  world.answersOf("catalog", "tea", "price", "3");
  const shop = world.object(Shop, "ada", { caller: "jwt:ada" });
  await shop.order("tea");
  assert.equal(world.asked()[0].text, '["EUR"]');
  assert.deepEqual(world.messages().map(({ workload, method, body }) => `${workload} ${method} ${Buffer.from(body)}`), ["billing charge [3]"]);
  await world.advance("4h");
  assert.deepEqual(shop.$state(), { reported: "2030-01-01T03:00:00.000Z" });
});

test("schemas may be asynchronous, and accept an omitted argument before another one", async () => {
  const schema = (validate) => ({ "~standard": { version: 1, validate } });
  const optional = schema(async (value) => (value === null ? { issues: [{ message: "null" }] } : { value: value ?? "default" }));
  const user = schema((value) => (value.name ? { value } : { issues: [{ message: "is required", path: [{ key: "name" }, 0] }] }));
  class Form extends Durable {
    @call(optional, user) submit(...values) { return values; }
    @query(optional) view(value) { return value; }
  }
  const form = world.object(Form, "a");
  assert.deepEqual(await form.submit(undefined, { name: "Ada" }), ["default", { name: "Ada" }]);
  await assert.rejects(form.submit(1, {}), { tag: "invalid", message: "argument 2 of submit is not valid: name.0: is required" });
  assert.equal(await form.view(), "default");
});

test("a subclass inherits methods and settings without changing its base", async () => {
  class Base extends Durable {
    static settings = { resident: true };
    calls = 0;
    @call name() { return "base"; }
  }
  class Derived extends Base {
    static settings = { timeout: "5m" };
    name() { return `derived ${++this.calls}`; }
    @query extra() {}
  }
  const derived = world.object(Derived, "a");
  assert.deepEqual([await derived.name(), await derived.name(), await derived.extra()], ["derived 1", "derived 2", undefined]);
  await assert.rejects(world.object(Base, "a").extra(), /no public method "extra"/);
});

test("a mistake in a class is reported when it is defined, with its fix", () => {
  const cases = [
    [() => class A extends Durable { add() {} }, /has no method that can be called: put @call or @query/],
    [() => class A extends Durable { @call a() {} async authorize() {} }, /authorize is async/],
    [() => class A extends Durable { @call send() {} }, /send hides this.send of the base class: rename it/],
    [() => class A extends Durable { @call then() {} }, /JavaScript reserves/],
    [() => class A extends Durable { @call $a() {} }, /reserved for the SDK/],
    [() => class A extends Durable { @call onMessage() {} }, /is a hook.*remove @call/],
    [() => class A extends Durable { @call *a() {} }, /is a generator/],
    [() => class A extends Durable { @call a = () => {}; }, /only a method can be decorated/],
    [() => class A extends Durable { @call static a() {} }, /cannot be static/],
    [() => class A extends Durable { @call @query a() {} }, /only one of/],
    [() => class A extends Durable { @call(String) a() {} }, /one Standard Schema for each parameter/],
    [() => class A extends Durable { @call(undefined) a() {} }, /one Standard Schema for each parameter/],
    [() => class A extends Durable { @call({ events: [] }) a() {} }, /unknown option "events"/],
    [() => class A extends Durable { @query({ events: "said" }) a() {} }, /an array of event names/],
    [() => class A extends Durable { static settings = { timeout: "soon" }; @call a() {} }, /settings.timeout must be a number of milliseconds or a duration/],
    [() => class A extends Durable { static settings = { grants: [] }; @call a() {} }, /no option "grants"/],
    [() => class A {}, /extends Durable/],
    [() => new Probe(), /the SDK creates the objects/],
    [() => call({}, "a", {}), /remove "experimentalDecorators"/],
  ];
  for (const [define, message] of cases) assert.throws(() => world.object(define(), "a"), message);
});

test("a mistake in a method is reported when it runs, with its fix", async () => {
  const circular = {};
  circular.self = circular;
  const cases = [
    [(object) => (object.state.count = 1), /write this.state.set\("count", value\)/],
    [(object) => (object.state = {}), /cannot be replaced/],
    [(object) => object.state.set("a", { list: [new Map()] }), /the value of "a" must be JSON, but the value at .list\[0\] is of type Map: convert/],
    [(object) => object.state.set("a", undefined), /it is undefined/],
    [(object) => object.state.set("a", new Uint8Array(1)), /setBytes/],
    [(object) => object.state.set("a", 1, 5000), /the only option of a write is ttl/],
    [(object) => object.state.set(1, 1), /key must be a string/],
    [(object) => object.state.list({ descending: true }), /no option "descending"/],
    [(object) => (object.state.setBytes("a", new Uint8Array(1)), object.state.get("a")), /read it with state.getBytes/],
    [() => ({ at: new Date() }), /the result of run must be JSON.*toISOString/],
    [() => [Promise.resolve()], /await it/],
    [() => NaN, /is NaN/],
    [() => ({ id: 1n }), /BigInt/],
    [() => circular, /circular reference/],
    [(object) => void object.timer("a", "1m"), /the timer a has no method to call/],
    [(object) => object.timer("a", "1m").helper(), /cannot call Runner.helper: it must be a method with @internal or @call/],
    [(object) => object.timer("a", "1 fortnight").run(), /a duration such as/],
    [(object) => object.send("b").helper(), /cannot call Runner.helper/],
  ];
  class Runner extends Durable {
    @call run(index) { return cases[index][0](this); }
    helper() {}
  }
  const runner = world.object(Runner, "a");
  for (const [index, [, message]] of cases.entries()) await assert.rejects(runner.run(index), message);
  await assert.rejects(runner.helper(), /no public method "helper". Only methods with @call or @query are public: run$/);
  await assert.rejects(runner.$connect(), /does not accept WebSockets: add onConnect/);
});

test("a field that is used as state fails the call", async () => {
  class Shadow extends Durable {
    state = { count: 0 };
    @call add() {}
  }
  await assert.rejects(world.object(Shadow, "a").add(), /hides the object's durable state/);
  const changes = [
    [() => 0, (value) => value + 1],
    [() => [0, 0], (value) => (value[1]++, value)],
    [() => ({ votes: { ada: 1 } }), (value) => (value.votes.ada++, value)],
    [() => new Map([["ada", 1]]), (value) => value.set("ada", 2)],
    [() => new Set(), (value) => value.add("ada")],
  ];
  for (const [initial, change] of changes) {
    class Counter extends Durable {
      count = initial();
      @call add() {
        this.state.set("called", true);
        this.count = change(this.count);
      }
      @query called() { return this.state.has("called"); }
    }
    await assert.rejects(world.object(Counter, "a").add(), /the change to Counter.count would be lost.*this.state.set/);
    assert.equal(await world.object(Counter, "a").called(), false);
  }
});

test("a field can be loaded from state, or be scratch space", async () => {
  class List extends Durable {
    items = this.state.get("items") ?? [];
    last;
    @call add(item, isSaved) {
      this.items.push((this.last = item));
      if (isSaved) this.state.set("items", this.items);
      return this.items;
    }
  }
  const list = world.object(List, "list");
  await list.add("a", true);
  await assert.rejects(list.add("b", false), /List.items would be lost/);
  assert.deepEqual(await list.add("c", true), ["a", "c"]);
});

test("a point in time is not a duration", async () => {
  class Reminder extends Durable {
    @call set(when) { this.timer("soon", when).set(0); }
  }
  await assert.rejects(world.object(Reminder, "a").set(Date.UTC(2027, 0)), /looks like a point in time/);
});
