// Timers and messages: as rows that can be run or removed; and those of a workload that were given up.

import { changeMessage, changeTimer } from "./actions.js";
import { may, read } from "./api.js";
import { doing } from "./doing.js";
import { fill, list, make, say } from "./dom.js";
import { ago, segment, span } from "./words.js";

/** @import { Message, Messages, Timer, Timers } from '../shapes.js' */

/** Rows that are read of each list. */
const ROWS_MAX = 100;

/**
 * What a timer or a message waits for, by the word of the API.
 *
 * @type {Record<string, string>}
 */
const WAITS_FOR = {
  person: "an operator to retry it, delete it or resume the workload",
  date: "its due time",
  older: "an older message for the same key",
  room: "free disk space",
  time: "a majority of voters to report the time",
  turn: "its turn to run",
};

/**
 * A list of timers and messages of a workload, and what reads it again.
 *
 * @param {string} name of the workload
 * @param {{ key?: string, given_up?: boolean }} which
 * @param {AbortSignal} signal
 */
export function waitingRows(name, which, signal) {
  const rows = make("ul", { class: "waiting" });
  const note = make("p", { class: "note", role: "status" });
  const show = async () => {
    try {
      const asked = { query: { ...which, limit: ROWS_MAX }, signal };
      const path = `/v1/workloads/${segment(name)}`;
      /** @type {[Timers, Messages]} */
      const [timers, messages] = await Promise.all([
        read(`${path}/timers`, asked),
        read(`${path}/messages`, asked),
      ]);
      const items = [
        ...timers.timers.map((timer) => ({
          id: `timer ${timer.key} ${timer.name}`,
          row: () => timerRow(name, timer, show),
        })),
        ...messages.messages.map((message) => ({
          id: `message ${message.key} ${message.number}`,
          row: () => messageRow(name, message, show),
        })),
      ];
      list(
        rows,
        items,
        (item) => item.id,
        () => {
          const element = make("li");
          return { element, show: (item) => fill(element, ...item.row()) };
        },
      );
      const unknown =
        timers.unknown_shards + messages.unknown_shards > 0 ? "Some shards did not respond. " : "";
      const more = timers.more || messages.more ? `Showing at most ${ROWS_MAX} of each. ` : "";
      say(note, `${unknown}${more}${items.length === 0 ? "No timers or messages." : ""}`);
    } catch (error) {
      if (signal.aborted) return;
      fill(rows);
      say(note, error instanceof Error ? error.message : "");
    }
  };
  return { element: make("div", {}, rows, note), show };
}

/**
 * @param {string} name
 * @param {Timer} timer
 * @param {() => void} after
 */
function timerRow(name, timer, after) {
  const due = timer.due_unix_ms ? `due ${ago(timer.due_unix_ms)}` : "dead-lettered";
  const every = timer.every_ms ? `, every ${span(timer.every_ms / 1000)}` : "";
  const run = doing(changeTimer(name, timer.key, timer.name, "run"), { isShort: true, after });
  const drop = doing(changeTimer(name, timer.key, timer.name, "drop"), { isShort: true, after });
  return row(
    `Timer ${timer.name} for ${timer.key}`,
    `calls ${timer.method || "the unnamed method"}, ${due}${every}`,
    timer,
    [run, drop],
  );
}

/**
 * @param {string} name
 * @param {Message} message
 * @param {() => void} after
 */
function messageRow(name, message, after) {
  const from = message.from_workload
    ? `from ${message.from_key} in ${message.from_workload}`
    : "from a client";
  const run = message.trouble
    ? doing(changeMessage(name, message.key, message.number, "run"), { isShort: true, after })
    : null;
  const drop = doing(changeMessage(name, message.key, message.number, "drop"), { isShort: true, after });
  return row(
    `Message ${message.number} for ${message.key}`,
    `calls ${message.method || "the unnamed method"}, ${from}`,
    message,
    [run, drop],
  );
}

/**
 * @param {string} title
 * @param {string} about
 * @param {Timer | Message} item
 * @param {(HTMLElement | null)[]} actions
 */
function row(title, about, item, actions) {
  const waits = item.waits_for ? `. Waiting for ${WAITS_FOR[item.waits_for] ?? item.waits_for}.` : "";
  return [
    make("div", {}, make("strong", {}, title), ` ${about}${waits}`),
    item.body && make("pre", {}, item.body),
    item.trouble && make("p", { class: "result bad" }, item.trouble),
    make("div", { class: "remedies" }, ...actions),
  ];
}

/**
 * What was given up of a workload: it needs somebody who looks at it.
 *
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function givenUpPart(name, signal) {
  const { element, show } = waitingRows(name, { given_up: true }, signal);
  const summary = make("summary", {}, make("h3", {}, "Dead letters"));
  const details = make(
    "details",
    { class: "card", toggle: () => details.open && may("admin") && show() },
    summary,
  );
  details.append(
    may("admin") ? element : make("p", { class: "note" }, "Requires the admin role."),
  );
  return details;
}
