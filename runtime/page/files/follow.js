// The stream of events, followed across lost connections: from the last event on that was seen.

import { Failure, lines } from "./api.js";

/** @import { Happening } from '../shapes.js' */

/** A node says something every 10 seconds. After this long without a word it is taken for dead. */
const SILENCE_MS_MAX = 25_000;
/** The first pause before the node is asked again; it doubles each time in vain. */
const PAUSE_MS_MIN = 500;
/** The longest such pause. */
const PAUSE_MS_MAX = 15_000;

/**
 * How the page stands to its node.
 *
 * @typedef {object} Link
 * @property {'waiting' | 'live' | 'lost'} state
 * @property {string} [why]
 * @property {number} [since] when it was lost, in milliseconds since 1970
 * @property {number} [againAt] when the node is asked again
 */

let endStream = () => {};

/** Has the stream begun anew: another request was not answered, and a dead connection can be silent for long. */
export function doubt() {
  endStream();
}

/**
 * Follows the events until the signal ends it.
 *
 * @param {object} to
 * @param {(event: Happening) => void} to.happened
 * @param {(link: Link) => void} to.linked
 * @param {AbortSignal} signal
 */
export async function follow({ happened, linked }, signal) {
  let last = "";
  let pause = PAUSE_MS_MIN;
  /** @type {number | undefined} */
  let since;
  linked({ state: "waiting" });
  while (!signal.aborted) {
    await seen(signal);
    let why = "the node closed the event stream";
    const silence = silent(signal);
    endStream = silence.end;
    try {
      const headers = last ? { "last-event-id": last } : undefined;
      const stream = await lines("/v1/events", { headers, signal: silence.signal });
      linked({ state: "live" });
      since = undefined;
      pause = PAUSE_MS_MIN;
      for await (const line of stream) {
        silence.heard();
        if (!line.startsWith("data: ")) continue;
        /** @type {Happening} */
        const event = JSON.parse(line.slice("data: ".length));
        last = String(event.index);
        happened(event);
      }
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof Failure && !error.isUnreachable && error.status < 500) throw error;
      why = error instanceof Failure ? error.message : "the connection was lost";
    } finally {
      silence.end();
    }
    if (signal.aborted) return;
    if (document.hidden) continue;
    since ??= Date.now();
    linked({ state: "lost", why, since, againAt: Date.now() + pause });
    await passed(pause, signal);
    pause = Math.min(2 * pause, PAUSE_MS_MAX);
  }
}

/**
 * Waits until somebody looks at the page. A browser has few connections to a node for all its pages together,
 * and those that nobody looks at would take them all.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function seen(signal) {
  return new Promise((resolve) => {
    const look = () => {
      if (document.hidden && !signal.aborted) return;
      document.removeEventListener("visibilitychange", look);
      signal.removeEventListener("abort", look);
      resolve();
    };
    document.addEventListener("visibilitychange", look);
    signal.addEventListener("abort", look);
    look();
  });
}

/**
 * A signal that comes when nothing was heard for too long, when nobody looks at the page, or when the outer
 * one does.
 *
 * @param {AbortSignal} outer
 */
function silent(outer) {
  const controller = new AbortController();
  const abort = () => controller.abort();
  let timer = setTimeout(abort, SILENCE_MS_MAX);
  const look = () => document.hidden && abort();
  outer.addEventListener("abort", abort);
  document.addEventListener("visibilitychange", look);
  return {
    signal: controller.signal,
    heard() {
      clearTimeout(timer);
      timer = setTimeout(abort, SILENCE_MS_MAX);
    },
    end() {
      clearTimeout(timer);
      outer.removeEventListener("abort", abort);
      document.removeEventListener("visibilitychange", look);
      controller.abort();
    },
  };
}

/**
 * Waits, or until the signal.
 *
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function passed(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(end, ms);
    signal.addEventListener("abort", end);
    function end() {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    }
  });
}
