/// <reference path="./world.d.ts" />

import { Failed } from "./index.js";

/**
 * Asks an object of this workload, and gives the body of its reply. Throws an AskError where there is no answer.
 *
 * Whoever answers may neither write, send, publish nor ask. Its request tells the `asker`. In a component of wasi:http the method is a path,
 * with its query, that gets a GET.
 *
 * The call's transaction does not cover the answer: the object may change before the call ends. An object that asks itself answers as it was
 * before the call.
 */
export function ask(key: string, method: string, body?: string | Uint8Array): Uint8Array;

/** Asks an object of another workload, which has to be granted: `shardloom deploy --grant ask:NAME`. */
export function askOf(workload: string, key: string, method: string, body?: string | Uint8Array): Uint8Array;

/**
 * A question has no answer. A handler that catches it goes on. Otherwise it refuses the call as Failed; a component of wasi:http answers with
 * status 500.
 */
export class AskError extends Failed {
  private constructor();
  /**
   * - `invalid`: no question can have this key, method or body.
   * - `refused`: there is no grant or no such workload, or the call is a question from another object or from `shardloom query`.
   * - `declined`: the object has refused, or answered with a status from 300 to 499.
   * - `failed`: it has trapped, tried to write or answered too much, or nobody has answered in time.
   */
  readonly code: "invalid" | "refused" | "declined" | "failed";
  /** Why: the object's own words where it has declined, and else the host's. */
  readonly words: string;
}
