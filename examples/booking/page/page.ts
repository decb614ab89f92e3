// Shows a room and an inbox live, through the typed client.

import { type CallError, Client, type MethodOptions, type Subscription } from "@shardloom/client";

import type Inbox from "../inboxes/handler.ts";
import type { Booking, default as Room } from "../rooms/handler.ts";

const HOUR_MS = 3_600_000;

const client = new Client((new URLSearchParams(location.search).get("nodes") ?? location.origin).split(","));
const byId = (id: string) => document.getElementById(id)!;
const [roomName, begins, ends, person] = ["room", "begins", "ends", "person"].map((id) => byId(id) as HTMLInputElement);
const times = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const timesOf = (slot: { begins: string; ends: string }) => times.formatRange(new Date(slot.begins), new Date(slot.ends));
const room = () => client.object<Room>("rooms", roomName.value);

/** Reports a call's outcome. Its changes arrive through the subscription. */
async function report(call: Promise<unknown>, success: string) {
  byId("notice").textContent = "Saving…";
  const explain = ({ detail, executed }: CallError) =>
    executed === "unknown" ? `No answer (${detail}). Check the list of bookings before you try again.` : detail;
  byId("notice").textContent = await call.then(() => success, explain);
}

let selection = new AbortController();

/** Subscribes to the selected room and inbox. */
function select() {
  selection.abort();
  selection = new AbortController();
  for (const id of ["bookings", "reminders"]) byId(id).replaceChildren();
  byId("bookings-status").textContent = roomName.validity.valid ? "Loading…" : "Enter a room.";
  byId("reminders-status").textContent = person.validity.valid ? "Loading…" : "Enter your name.";
  // A browser has six HTTP/1.1 connections to a node for all of its tabs, and each subscription takes one.
  if (document.hidden) return;
  if (roomName.validity.valid) show("bookings", (options) => room().bookings.with(options).subscribe(), bookingRow);
  if (person.validity.valid) {
    const { reminders } = client.object<Inbox>("inboxes", person.value);
    show("reminders", (options) => reminders.with(options).subscribe(), (one) => element("li", `${one.room}: ${timesOf(one)}`));
  }
}

/** Keeps a list up to date. The state and each event hold the whole list. */
async function show<Item>(
  id: string,
  subscribe: (options: MethodOptions) => Subscription<Item[], { changed: Item[] }>,
  row: (item: Item) => Element,
) {
  const { signal } = selection;
  const status = byId(`${id}-status`);
  let hasLoaded = false;
  const onBreak = () => (status.textContent = "The server is unreachable, so this list may be out of date. Reconnecting…");
  const onOpen = () => (status.textContent = hasLoaded ? "" : "Loading…");
  try {
    for await (const { data } of subscribe({ signal, onBreak, onOpen })) {
      hasLoaded = true;
      status.textContent = "";
      byId(id).replaceChildren(...(data as Item[]).map(row));
    }
  } catch (error) {
    if (!signal.aborted) status.textContent = String(error);
  }
}

function bookingRow({ state, ...slot }: Booking) {
  const row = element("li", element("span", `${timesOf(slot)}, ${state} by ${slot.person}`));
  if (slot.person !== person.value) return row;
  // Both buttons keep their places and Cancel asks first, so that a double tap cancels nothing.
  const confirmButton = button("Confirm", () => report(room().confirm(slot), "Confirmed."));
  confirmButton.toggleAttribute("disabled", state !== "held");
  const cancel = () => {
    if (confirm(`Cancel your booking for ${timesOf(slot)}?`)) report(room().cancel(slot), "Cancelled. The slot is available again.");
  };
  row.append(confirmButton, button("Cancel", cancel));
  return row;
}

function button(text: string, onclick: () => void) {
  return Object.assign(element("button", text), { className: text.toLowerCase(), onclick });
}

function element(tag: string, ...children: (Node | string)[]) {
  const created = document.createElement(tag);
  created.append(...children);
  return created;
}

/** Formats a time for a `datetime-local` input. */
function localTime(time: number) {
  return new Date(time - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

function moveEnd() {
  if (begins.value && ends.value <= begins.value) ends.value = localTime(Date.parse(begins.value) + HOUR_MS);
}

begins.onchange = moveEnd;
roomName.onchange = person.onchange = document.onvisibilitychange = select;
document.forms[0].onsubmit = (event) => {
  event.preventDefault();
  const slot = { person: person.value, begins: new Date(begins.value).toISOString(), ends: new Date(ends.value).toISOString() };
  report(room().hold(slot), "This slot is held for ten minutes. Confirm it below.");
};

begins.value = localTime(Math.ceil(Date.now() / HOUR_MS) * HOUR_MS);
moveEnd();
select();
