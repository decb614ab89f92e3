// The person and the times of a booking.

import { Invalid } from "@shardloom/guest";

/** Times are in UTC and to the minute, such as 2040-05-02T09:00Z, so that they sort as text. */
export type Slot = { person: string; begins: string; ends: string };

/** Validates a client's slot, and normalizes its times. */
export function parseSlot(given: Slot): Slot {
  const { person, begins, ends } = Object(given);
  if (typeof person !== "string" || !/^[a-z0-9-]{1,40}$/.test(person)) {
    throw new Invalid("person must be 1 to 40 lowercase letters, digits or hyphens");
  }
  const slot = { person, begins: minute(begins), ends: minute(ends) };
  if (slot.begins >= slot.ends) throw new Invalid("the end time must be after the start time");
  return slot;
}

export function minute(value: string | number): string {
  const time = new Date(value);
  if (Number.isNaN(time.getTime())) throw new Invalid("use the time format 2040-05-02T09:00Z");
  return `${time.toISOString().slice(0, 16)}Z`;
}
