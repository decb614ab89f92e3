// `AbortController` and `AbortSignal`.

import { Event, EventHandler, EventTarget, fire } from "./events.js";
import { setTimeout } from "./timeouts.js";
import { INTERNAL, defineInterface, expectInternal } from "./webidl.js";

/** The longest delay that `setTimeout` accepts, in milliseconds. */
const DELAY_MAX = 2 ** 31 - 1;

const aborted = () => new DOMException("This operation was aborted", "AbortError");

/** @type {(signal: AbortSignal, reason: unknown) => void} */
let abort;

export class AbortSignal extends EventTarget {
  /** @type {unknown} */
  #reason;
  /** @type {EventHandler | undefined} */
  #onabort;
  /** @type {Set<AbortSignal> | undefined} The signals that `any` has derived from this one. */
  #dependents;
  /** @type {AbortSignal[] | undefined} The signals that this one was derived from. None of them is derived. */
  #sources;

  /** @param {unknown} [key] */
  constructor(key = undefined) {
    expectInternal(key);
    super();
  }

  static {
    abort = (signal, reason) => {
      const affected = [signal, ...(signal.#dependents ?? [])].filter((one) => one.#reason === undefined);
      for (const one of affected) one.#reason = reason;
      signal.#dependents = undefined;
      for (const one of affected) fire(one, new Event("abort"));
    };
  }

  /** @param {unknown} [reason] */
  static abort(reason = aborted()) {
    const signal = new AbortSignal(INTERNAL);
    signal.#reason = reason;
    return signal;
  }

  /** @param {Iterable<AbortSignal>} signals */
  static any(signals) {
    const given = [...signals];
    const first = given.find((signal) => signal.#reason !== undefined);
    if (first) return AbortSignal.abort(first.#reason);
    const derived = new AbortSignal(INTERNAL);
    derived.#sources = given.flatMap((signal) => signal.#sources ?? [signal]);
    for (const source of derived.#sources) (source.#dependents ??= new Set()).add(derived);
    return derived;
  }

  /** @param {number} milliseconds */
  static timeout(milliseconds) {
    const delay = Math.trunc(Number(milliseconds));
    if (!Number.isSafeInteger(delay) || delay < 0) throw new TypeError(`${milliseconds} is not a valid timeout`);
    const signal = new AbortSignal(INTERNAL);
    // Created here, so that its stack has the caller's line.
    const reason = new DOMException("The operation timed out", "TimeoutError");
    setTimeout(() => abort(signal, reason), Math.min(delay, DELAY_MAX)).isDeadline = true;
    return signal;
  }

  get aborted() {
    return this.#reason !== undefined;
  }

  get reason() {
    return this.#reason;
  }

  get onabort() {
    return this.#onabort?.callback ?? null;
  }

  set onabort(callback) {
    (this.#onabort ??= new EventHandler(this, "abort")).set(callback);
  }

  throwIfAborted() {
    if (this.#reason !== undefined) throw this.#reason;
  }
}

export class AbortController {
  #signal = new AbortSignal(INTERNAL);

  get signal() {
    return this.#signal;
  }

  /** @param {unknown} [reason] */
  abort(reason = aborted()) {
    abort(this.#signal, reason);
  }
}

defineInterface(AbortSignal, "AbortSignal");
defineInterface(AbortController, "AbortController");
