// A value comes back as it was, or is rejected.

import assert from "node:assert/strict";
import { it } from "node:test";

import { call, Durable } from "@shardloom/guest";
import * as messages from "@shardloom/guest/messages";

import { world } from "../testing/world.js";

class Money {
  currency = "EUR";
  #cents = 500;
  get cents() {
    return this.#cents;
  }
}
const CHANGED = [Buffer.from("hi"), Object.assign(new Error("no funds"), { code: "declined" }), new Money(), new URL("https://example.com/"), { a: 1, f() {} }];
const PLACES = [(value) => value, (value) => [1, { deep: [value] }]];
const USES = [(self, value) => self.state.set("a", value), (_, value) => value, (self, value) => self.send("other", "k").note(value), (self, value) => self.publish("e", value)];

function use(action, value) {
  class Holder extends Durable {
    @call use() {
      return action(this, value);
    }
  }
  world.reset();
  return world.object(Holder, "k").use();
}

it("a class rejects every value that JSON changes, wherever it is used", async () => {
  for (const action of USES) {
    for (const value of PLACES.flatMap((place) => CHANGED.map(place))) await assert.rejects(use(action, value), /must be JSON/);
    await use(action, [{ a: null, b: undefined, toJSON: 1 }, Object.create(null), new (class { x = 1; })()]);
  }
});

it("a value that is too deep to read back is rejected", async () => {
  const nested = (depth, wrap) => Array.from({ length: depth }).reduce(wrap, 1);
  for (const wrap of [(inner) => [inner], (inner) => ({ inner })]) {
    const value = nested(1000, wrap);
    assert.equal(await use((self) => (self.state.set("a", value), JSON.stringify(self.state.get("a")))), JSON.stringify(value));
    for (const action of USES) {
      for (const depth of [1001, 100_000]) await assert.rejects(use(action, nested(depth, wrap)), /nested more than 1000 levels/);
    }
  }
});

it("strict can only be true", async () => {
  const classWith = (strict) =>
    class extends Durable {
      static strict = strict;
      @call one() {
        return 1;
      }
    };
  assert.equal(await world.object(classWith(true), "k").one(), 1);
  await assert.rejects(async () => world.object(classWith(false), "k").one(), /every class is strict/);
});

it("an integer that would be rounded is rejected in a message and in a query's result", async () => {
  const rounded = /the integer 9007199254740993 would become 9007199254740992/;
  class Ledger extends Durable {
    @call relay(text) {
      messages.send("b", "note", text);
    }
    @call note(id) {
      this.state.set("id", id);
    }
    @call lookUp() {
      return this.query("other", "k").id();
    }
  }
  world.reset();
  const ledger = world.object(Ledger, "a");
  await ledger.relay("[9007199254740993]");
  assert.match((await world.deliver())[0].val, rounded);
  world.answersOf("other", "k", "id", "9007199254740993");
  await assert.rejects(ledger.lookUp(), rounded);
});
