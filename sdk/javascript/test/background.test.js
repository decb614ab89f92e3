// Timeouts that outlive a call, ephemeral frames and streamed text.

import assert from "node:assert/strict";
import { beforeEach, describe, it } from "node:test";

import { call, Durable, Invalid } from "@shardloom/guest";
import { TextStream } from "@shardloom/guest/stream";

import { TextAssembler } from "../../client-javascript/text-assembler.js";
import { world } from "../testing/world.js";
import { randomOf } from "./random.js";

const API = "https://api.example.com/";
const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

class Editor extends Durable {
  static settings = { resident: true, background: true };
  authorize() {
    return this.caller !== "token:denied";
  }
  onReset() {
    this.note("reset");
  }
  note(text) {
    this.state.set("notes", [...(this.state.get("notes") ?? []), text]);
  }
  @call edit(text, delay = 10_000) {
    clearTimeout(this.save);
    this.save = setTimeout(() => this.note(text), delay);
  }
  @call repeat() {
    setInterval(() => this.note("tick"), 40_000);
  }
  @call begin() {
    this.work = sleep(20_000).then(() => this.caller ?? "nobody");
  }
  @call join() {
    return this.work;
  }
  @call notify() {
    void fetch(API).then(() => fetch(API)).then((response) => response.text()).then((text) => this.note(text));
  }
  @call plan(delays) {
    const start = Date.now();
    for (const delay of delays) setTimeout(() => this.note([delay, Math.round((new Date() - start) / 1000)]), delay);
  }
  @call poll() {
    setTimeout(() => (this.note("poll"), this.poll()), 100);
  }
  @call reject() {
    throw new Invalid("no");
  }
}
const editor = world.object(Editor, "k", { caller: "token:ada" });
const notes = () => editor.$state().notes ?? [];

beforeEach(() => world.reset());

describe("a background class (F12)", () => {
  it("saves once after a debounce, and then has no timer", async () => {
    await editor.edit("a");
    await world.advance("5s");
    await editor.edit("b");
    await world.advance("6s");
    assert.deepEqual(notes(), []);
    await world.advance("5s");
    assert.deepEqual([notes(), world.timers("k")], [["b"], []]);
  });

  it("keeps its instance for long timeouts and intervals", async () => {
    await editor.edit("late", 95_000);
    await editor.repeat();
    await world.advance("125s");
    assert.deepEqual(notes(), ["tick", "tick", "late", "tick"]);
  });

  it("runs earlier work in a call that waits for it, without the caller's identity", async () => {
    await editor.begin();
    assert.equal(await editor.join(), "nobody");
  });

  it("waits for unawaited requests", async () => {
    world.answers(API, { body: "sent", delay: 100 });
    await editor.notify();
    assert.deepEqual([notes(), world.fetched().length], [["sent"], 2]);
  });

  it("runs the timeouts of the next ten seconds in a flush, in order and at their times", async () => {
    await editor.plan([9000, 11_000, 2000]);
    await editor.$evict();
    await world.advance("2m");
    assert.deepEqual(notes(), [[2000, 2], [9000, 9], "reset"]);
  });

  it("runs no interval early in a flush, and ends a chain of timeouts", async () => {
    await editor.repeat();
    await world.advance("35s");
    await editor.poll();
    await editor.$evict();
    await world.advance("2m");
    assert.deepEqual(notes(), ["poll", "poll", "poll", "reset"]);
  });

  for (const [cause, act, expected] of [
    ["a move", () => editor.$evict(), ["a"]],
    ["a deploy", () => world.object(class extends Editor {}, "k").join(), ["a"]],
    ["a rejected call, which only a node can undo", () => assert.rejects(editor.reject(), Invalid), ["reset"]],
    ["an unauthorized call", () => assert.rejects(world.object(Editor, "k", { caller: "token:denied" }).join()), ["a"]],
  ]) {
    it(`has ${expected} after ${cause}`, async () => {
      await editor.edit("a");
      await act();
      await world.advance("2m");
      await editor.join();
      assert.deepEqual(notes(), expected);
    });
  }
});

it("ephemeral frames reach only their sockets, even if the call fails", async () => {
  class Room extends Durable {
    onConnect() {}
    @call tell(id) {
      this.sockets.get(id).hint("one");
      this.sockets.hint(new Uint8Array([2]), { except: id });
      throw new Invalid("no");
    }
  }
  const room = world.object(Room, "k");
  const sockets = [await room.$connect(), await room.$connect(), await world.object(Room, "other").$connect()];
  await assert.rejects(room.tell(sockets[0].id), Invalid);
  assert.deepEqual([sockets.map((socket) => socket.received().map(String)), room.$events()], [[["one"], ["2"], []], []]);
});

it("a streamed text is whole after a repetition, whichever parts were lost", async () => {
  const tokens = ["a", "😀".repeat(9000), "b", "c"];
  class Writer extends Durable {
    @call async write() {
      const stream = new TextStream((part) => this.hint("part", part));
      tokens.forEach((token) => stream.write(token));
      await sleep(1500);
    }
  }
  const [writer, assembler] = [world.object(Writer, "k"), new TextAssembler()];
  for (let seed = 0; seed < 10; seed++) {
    await writer.write();
    const [random, parts] = [randomOf(seed), writer.$events().map(({ data }) => data)];
    assert.equal(assembler.add(parts[0]), "", "a new attempt starts again");
    for (const part of parts.filter((_, index) => index >= parts.length - 2 || random.chance(0.5))) assert.ok(tokens.join("").startsWith(assembler.add(part)));
    assert.equal(assembler.text, tokens.join(""));
  }
});
