/// <reference path="./world.d.ts" />

/** When a timer is due, in milliseconds. */
export type Due =
  /** So long after this call. */
  | { after: number; at?: never; every?: never }
  /** At this time, since 1970. One that is past is due at once. */
  | { at: Date | number; after?: never; every?: never }
  /** Again and again, with so much time in between: at least 100. If dates were missed, it runs once for all of them. */
  | { every: number; after?: never; at?: never };

/** When a timer runs that goes by the calendar: each night at three in Berlin, on the first of each month. */
export interface Dates {
  /**
   * The time between two runs, such as `1 day`, `2 weeks`, `3 months`, `90 minutes` or `P1D`. Days and longer units keep the time of day in
   * the zone, through daylight saving. A month that is too short has its last day.
   */
  every: string;
  /** The first date as the zone's clocks show it: `2031-03-01 03:00`, `2031-03-01`, or `03:00` for today's. Dates that are past are left out. */
  first: string;
  /** A name from the IANA database, such as `Europe/Berlin` or `UTC`. */
  zone: string;
}

/** A timer as it is set. Times are in milliseconds. */
export interface Timer {
  readonly name: string;
  /** When it is due next, since 1970; undefined where it was set aside: it was refused, or has failed too often. */
  readonly dueAt: number | undefined;
  /** The time between two runs, where it has several. */
  readonly every: number | undefined;
  /** What it calls. */
  readonly method: string;
  /** What the call brings. */
  readonly body: Uint8Array;
}

/**
 * Sets a timer, in place of the one that the call's key may have under this name.
 *
 * When it is due, the handler is called with its method and body, for the same key: once in effect, whatever fails meanwhile. Such a call
 * has the header `shardloom-from`. In a component of wasi:http the method is a path, with its query, that gets a POST.
 *
 * Like what is written to the state, timers are set and cancelled only if the call replies. What is not taken is thrown, and refuses the
 * call: as Invalid what is too large, as Failed anything else. A component of wasi:http answers either with status 500 and the words.
 */
export function set(name: string, due: Due, method: string, body?: string | Uint8Array): void;

/** As `set`, for a timer that goes by the calendar. Dates that cannot be read and an unknown zone are thrown as Failed. */
export function repeat(name: string, dates: Dates, method: string, body?: string | Uint8Array): void;

/** Removes a timer; false where there is none of this name. */
export function cancel(name: string): boolean;

/** The timers of the call's key, by name. */
export function all(): Timer[];
