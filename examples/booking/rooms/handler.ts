// A room and its bookings. Its calls run one at a time, so two bookings never overlap.

import { call, Conflict, Durable, internal, Invalid, NotFound, query } from "@shardloom/guest";

import type Inbox from "../inboxes/handler.ts";
import { minute, parseSlot, type Slot } from "./slot.ts";

/** Time between a reminder and the start of its booking. */
const NOTICE_MS = 60 * 60_000;
/** Every change stores and publishes all bookings, so their number is limited. */
const BOOKINGS_MAX = 300;

export type Booking = { state: "held" | "confirmed" } & Slot;

// Each booking has one timer, which is named after its start time. Setting the timer again replaces it.
export default class Room extends Durable<{ changed: Booking[] }> {
  @query({ events: ["changed"] }) bookings() {
    return this.state.get<Booking[]>("bookings") ?? [];
  }

  @query summary() {
    const bookings = this.bookings();
    const held = bookings.filter(({ state }) => state === "held").length;
    return `${held} held, ${bookings.length - held} confirmed`;
  }

  @call hold(given: Slot) {
    const slot = parseSlot(given);
    const bookings = this.bookings();
    if (slot.begins < minute(Date.now())) throw new Invalid("the start time is in the past");
    const other = bookings.find(({ begins, ends }) => begins < slot.ends && slot.begins < ends);
    // A double click repeats the hold.
    if (other?.state === "held" && other.person === slot.person && other.begins === slot.begins && other.ends === slot.ends) return other;
    if (other) throw new Conflict(`the room is taken from ${other.begins} to ${other.ends}`);
    if (bookings.length === BOOKINGS_MAX) throw new Conflict(`a room can have at most ${BOOKINGS_MAX} bookings`);
    this.timer(slot.begins, "10m").release(slot);
    return this.put({ state: "held", ...slot });
  }

  @call confirm(given: Slot) {
    const { state, ...slot } = this.find(given);
    if (state === "held") this.timer(slot.begins, { at: Date.parse(slot.begins) - NOTICE_MS }).remind(slot);
    return this.put({ state: "confirmed", ...slot });
  }

  @call cancel(given: Slot) {
    const booking = this.find(given);
    this.timers.cancel(booking.begins);
    this.release(booking);
  }

  @internal private remind(slot: Slot) {
    this.send<Inbox>("inboxes", slot.person).remind({ room: this.key, begins: slot.begins, ends: slot.ends });
    this.timer(slot.begins, { at: Date.parse(slot.ends) }).release(slot);
  }

  @internal private release(slot: Slot) {
    this.save(this.bookings().filter(({ begins }) => begins !== slot.begins));
  }

  private find(given: Slot) {
    const { person, begins, ends } = parseSlot(given);
    const booking = this.bookings().find((one) => one.person === person && one.begins === begins && one.ends === ends);
    if (!booking) throw new NotFound(`${person} has no hold or booking for this slot`);
    return booking;
  }

  private put(booking: Booking) {
    const others = this.bookings().filter(({ begins }) => begins !== booking.begins);
    this.save([...others, booking].sort((a, b) => (a.begins < b.begins ? -1 : 1)));
    return booking;
  }

  private save(bookings: Booking[]) {
    this.state.set("bookings", bookings);
    this.publish("changed", bookings);
  }
}
