// The component, against a world in memory whose clock the tests move: `npm test`.

import assert from "node:assert/strict";
import { beforeEach, mock, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import { handler } from "./booking.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const BLUE = "room:harbour:blue";
const ATTIC = "room:mill:attic";

mock.method(Date, "now", () => world.now());

beforeEach(async () => {
  world.reset();
  for (const room of [BLUE, ATTIC]) await world.request(handler, "PUT", `/${room}`);
});

/** A booking's slot; it begins and ends so many hours after the tests do. */
const slot = (person, begins, ends) => {
  const at = (hours) => new Date(world.now() + hours * HOUR);
  return { person, begins: at(begins), ends: at(ends) };
};

const act = (action, slot, room = BLUE) =>
  world.request(handler, "POST", `/${room}/${action}`, { body: JSON.stringify(slot) });

async function read(key) {
  await world.deliver();
  return JSON.parse((await world.request(handler, "GET", `/${key}`)).text);
}

const states = async (room = BLUE) => (await read(room)).map(({ person, state }) => `${person} ${state}`);

async function book(slot, room) {
  assert.equal((await act("hold", slot, room)).status, 200);
  assert.equal((await act("confirm", slot, room)).status, 200);
}

test("two bookings of a room never overlap, whether the first is held or confirmed", async () => {
  const first = slot("ada", 10, 12);
  await act("hold", first);
  for (const state of ["held", "confirmed"]) {
    for (const [begins, ends] of [[9, 11], [10, 12], [10.5, 11.5], [11, 13], [9, 13]]) {
      assert.equal((await act("hold", slot("bob", begins, ends))).status, 409, `${begins} to ${ends}, ${state}`);
    }
    await act("confirm", first);
  }
  assert.deepEqual(await states(), ["ada confirmed"]);
});

test("bookings may touch, and other rooms are free", async () => {
  await book(slot("ada", 10, 12));
  for (const [begins, ends, room] of [[8, 10, BLUE], [12, 13, BLUE], [10, 12, ATTIC]]) {
    assert.equal((await act("hold", slot("bob", begins, ends), room)).status, 200);
  }
  assert.deepEqual(await states(), ["bob held", "ada confirmed", "bob held"]);
});

test("a hold expires after ten minutes and not before", async () => {
  await act("hold", slot("ada", 10, 12));
  await world.advance(10 * MINUTE - 1);
  assert.deepEqual(await states(), ["ada held"]);
  await world.advance(1);
  assert.deepEqual(await states(), []);
});

test("a hold that has expired cannot be confirmed, and whoever has the time by then keeps it", async () => {
  const late = slot("ada", 10, 12);
  const next = { ...late, person: "bob" };
  await act("hold", late);
  await world.advance(10 * MINUTE);
  assert.equal((await act("confirm", late)).status, 404);
  await act("hold", next);
  assert.equal((await act("confirm", late)).status, 404);
  assert.deepEqual(await states(), ["bob held"]);
});

test("what is confirmed stays, and its reminder comes once, an hour before it begins", async () => {
  const booked = slot("ada", 10, 12);
  await book(booked);
  await world.advance(9 * HOUR - 1);
  assert.deepEqual(await read("person:ada"), []);
  assert.deepEqual(await states(), ["ada confirmed"]);
  await world.advance(1);
  const [reminder, ...others] = await read("person:ada");
  assert.deepEqual([reminder.room, Date.parse(reminder.begins)], [BLUE, booked.begins.getTime()]);
  assert.deepEqual(others, []);
  // Nor does another one come when the booking is confirmed again, or is over.
  await act("confirm", booked);
  await world.advance(24 * HOUR);
  assert.equal((await read("person:ada")).length, 1);
});

test("cancelling frees the time and stops the reminder", async () => {
  const booked = slot("ada", 10, 12);
  await book(booked);
  assert.equal((await act("cancel", { ...booked, person: "bob" })).status, 404);
  assert.equal((await act("cancel", booked)).status, 200);
  assert.deepEqual(world.timers(BLUE), []);
  assert.equal((await act("hold", { ...booked, person: "bob" })).status, 200);
  await world.advance(24 * HOUR);
  assert.deepEqual(await read("person:ada"), []);
});

test("a booking that is over is gone, with its timer", async () => {
  await book(slot("ada", 10, 12));
  await world.advance(12 * HOUR - 1);
  assert.deepEqual(await states(), ["ada confirmed"]);
  await world.advance(1);
  assert.deepEqual(await states(), []);
  assert.deepEqual(world.timers(BLUE), []);
});

test("the overview agrees with the rooms after whatever happens", async () => {
  const agrees = async (...expected) => {
    const overview = await read("overview");
    for (const room of [BLUE, ATTIC]) {
      const all = await states(room);
      const held = all.filter((one) => one.endsWith("held")).length;
      assert.deepEqual(overview[room], { held, confirmed: all.length - held });
    }
    assert.deepEqual([BLUE, ATTIC].flatMap((room) => Object.values(overview[room])), expected);
  };
  const booked = slot("ada", 10, 12);
  await agrees(0, 0, 0, 0);
  await book(booked);
  await act("hold", slot("bob", 12, 13));
  await act("hold", slot("bob", 12, 13), ATTIC);
  await agrees(1, 1, 1, 0);
  await world.advance(10 * MINUTE);
  await agrees(0, 1, 0, 0);
  await act("cancel", booked);
  await agrees(0, 0, 0, 0);
});

test("each request may be sent again, and changes nothing then", async () => {
  const booked = slot("ada", 10, 12);
  for (const action of ["hold", "hold", "confirm", "confirm", "hold"]) {
    assert.equal((await act(action, booked)).status, 200);
  }
  await world.request(handler, "PUT", `/${BLUE}`);
  assert.deepEqual(await states(), ["ada confirmed"]);
});

test("what is for timers and rooms alone is refused to people", async () => {
  const booked = slot("ada", 10, 12);
  await book(booked);
  for (const action of ["expire", "remind", "end"]) assert.equal((await act(action, booked)).status, 404);
  for (const key of ["person:ada", "overview"]) {
    assert.equal((await world.request(handler, "POST", `/${key}`, { body: JSON.stringify(booked) })).status, 403);
  }
  assert.deepEqual(await states(), ["ada confirmed"]);
});

/** What followers were told since the last look, by key. */
async function told() {
  await world.deliver();
  return world.told().map(({ key, topic, data }) => [key, topic, JSON.parse(data)]);
}

test("rooms, inboxes and the overview can be followed, and nothing else", async () => {
  const topics = async (key) => new Map((await world.request(handler, "GET", `/${key}`, { question: true })).headers).get("shardloom-feed");
  for (const key of [BLUE, "person:ada", "overview"]) assert.equal(await topics(key), "changed", key);
  for (const key of ["room:harbour:none", "page.js"]) assert.equal(await topics(key), undefined, key);
});

test("followers of a room get its bookings, those of the overview numbers alone, and others nothing", async () => {
  await told();
  await act("hold", slot("ada", 10, 12));
  const counted = (held) => ["overview", "changed", { [BLUE]: { held, confirmed: 0 } }];
  assert.deepEqual(await told(), [[BLUE, "changed", await read(BLUE)], counted(1)]);
  await act("hold", slot("bob", 10, 12));
  assert.deepEqual(await told(), []);
  await world.advance(10 * MINUTE);
  assert.deepEqual(await told(), [[BLUE, "changed", []], counted(0)]);
});

test("a reminder is told to the followers of its inbox, and of no other", async () => {
  await book(slot("ada", 10, 12));
  await world.advance(9 * HOUR);
  const inboxes = (await told()).filter(([key]) => key.startsWith("person:"));
  assert.deepEqual(inboxes, [["person:ada", "changed", await read("person:ada")]]);
});

test("the bookings of a full room fit into an event", async () => {
  for (let hour = 1; hour <= 300; hour += 1) await book(slot("x".repeat(40), hour, hour + 1));
  assert.equal((await act("hold", slot("ada", 400, 401))).status, 409);
});

test("a socket, which a follower may open, can do no more than a person", async () => {
  const booked = slot("ada", 10, 12);
  await book(booked);
  const message = { body: JSON.stringify(booked), headers: { "shardloom-from": "socket 1f" } };
  for (const [path, status] of [[`/${BLUE}/expire`, 404], ["/person:ada", 403], ["/overview", 403]]) {
    assert.equal((await world.request(handler, "POST", path, message)).status, status, path);
  }
});

test("what is wrong is said, and changes nothing", async () => {
  for (const [wrong, status] of [
    [slot("ada", -2, -1), 400],
    [slot("ada", 2, 1), 400],
    [slot("Ada L.", 1, 2), 400],
    [{ ...slot("ada", 1, 2), begins: "tomorrow" }, 400],
    [null, 400],
  ]) {
    assert.equal((await act("hold", wrong)).status, status, JSON.stringify(wrong));
  }
  assert.equal((await act("hold", slot("ada", 1, 2), "room:harbour:none")).status, 404);
  assert.equal((await world.request(handler, "GET", "/Room")).status, 404);
  assert.deepEqual(await states(), []);
});
