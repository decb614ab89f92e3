// A person's inbox: the reminders that rooms have sent, latest first.

import { Durable, internal, query } from "@shardloom/guest";

export type Reminder = { room: string; begins: string; ends: string };

/** Older reminders are dropped, so that an inbox does not grow forever. */
const REMINDERS_MAX = 20;

export default class Inbox extends Durable<{ changed: Reminder[] }> {
  @query({ events: ["changed"] }) reminders() {
    return this.state.get<Reminder[]>("reminders") ?? [];
  }

  @internal remind(reminder: Reminder) {
    const reminders = [reminder, ...this.reminders()].slice(0, REMINDERS_MAX);
    this.state.set("reminders", reminders);
    this.publish("changed", reminders);
  }
}
