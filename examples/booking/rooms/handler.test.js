// The room on the test host, whose clock the tests advance: `npm test`.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { Conflict, Invalid, NotFound } from "@shardloom/guest";
import { world } from "@shardloom/guest/testing";

import Room from "./handler.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const room = world.object(Room, "blue");

beforeEach(() => world.reset());

/** Returns a slot whose times are given in hours from now. */
function slot(person, begins, ends) {
  const at = (hours) => `${new Date(world.now() + hours * HOUR).toISOString().slice(0, 16)}Z`;
  return { person, begins: at(begins), ends: at(ends) };
}

async function book(slot) {
  await room.hold(slot);
  await room.confirm(slot);
  return slot;
}

const states = async () => (await room.bookings()).map(({ person, state }) => `${person} ${state}`);
const reminders = () => world.messages().map(({ workload, key, method }) => `${workload} ${key} ${method}`);

test("bookings never overlap, whether held or confirmed", async () => {
  const first = await room.hold(slot("ada", 10, 12));
  for (const state of ["held", "confirmed"]) {
    assert.deepEqual(await states(), [`ada ${state}`]);
    for (const [begins, ends] of [[9, 11], [10, 12], [10.5, 11.5], [11, 13], [9, 13]]) {
      await assert.rejects(room.hold(slot("bob", begins, ends)), Conflict);
    }
    await room.confirm(first);
  }
});

test("bookings may touch, and other rooms are free", async () => {
  await book(slot("ada", 10, 12));
  await room.hold(slot("bob", 12, 13));
  await room.hold(slot("bob", 8, 10));
  await world.object(Room, "attic").hold(slot("bob", 10, 12));
  assert.deepEqual(await states(), ["bob held", "ada confirmed", "bob held"]);
  assert.equal(await room.summary(), "2 held, 1 confirmed");
});

test("a hold expires after ten minutes", async () => {
  const held = await room.hold(slot("ada", 10, 12));
  await world.advance(10 * MINUTE - 1);
  assert.deepEqual(await states(), ["ada held"]);
  await world.advance(1);
  await room.hold({ ...held, person: "bob" });
  await assert.rejects(room.confirm(held), NotFound);
  assert.deepEqual(await states(), ["bob held"]);
});

test("a confirmed booking gets one reminder, and is removed when it ends", async () => {
  const booked = await book(slot("ada", 10, 12));
  await world.advance(Date.parse(booked.begins) - HOUR - world.now() - 1);
  assert.deepEqual(reminders(), []);
  await world.advance(1);
  assert.deepEqual(reminders(), ["inboxes ada remind"]);
  await room.confirm(booked);
  await world.advance(3 * HOUR - 1);
  assert.deepEqual(await states(), ["ada confirmed"]);
  await world.advance(1);
  assert.deepEqual([await states(), reminders().length, world.timers("blue")], [[], 1, []]);
});

test("cancelling frees the slot and stops the reminder", async () => {
  const booked = await book(slot("ada", 10, 12));
  await assert.rejects(room.cancel({ ...booked, person: "bob" }), NotFound);
  await room.cancel(booked);
  assert.deepEqual([await states(), world.timers("blue")], [[], []]);
});

test("subscribers get each change, and nothing for a rejected call", async () => {
  const held = await room.hold(slot("ada", 10, 12));
  await assert.rejects(room.hold(slot("bob", 10, 12)));
  await world.advance(10 * MINUTE);
  assert.deepEqual(room.$events(), [{ name: "changed", data: [held] }, { name: "changed", data: [] }]);
});

test("clients cannot call internal methods", async () => {
  const booked = await book(slot("ada", 10, 12));
  for (const method of ["release", "remind", "save"]) await assert.rejects(room[method](booked));
  assert.deepEqual([await states(), reminders()], [["ada confirmed"], []]);
});

test("a room has at most 300 bookings", async () => {
  for (let hour = 1; hour <= 300; hour++) await room.hold(slot("ada", hour, hour + 1));
  await assert.rejects(room.hold(slot("ada", 400, 401)), /at most 300/);
});

test("invalid slots are rejected", async () => {
  const slots = [slot("ada", -2, -1), slot("ada", 2, 1), slot("Ada L.", 1, 2), { ...slot("ada", 1, 2), begins: "tomorrow" }, null];
  for (const wrong of slots) await assert.rejects(room.hold(wrong), Invalid);
  assert.deepEqual(await states(), []);
});
