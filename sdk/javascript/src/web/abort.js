// `AbortController` and `AbortSignal`. A guest has no timer that could abort: `fetch` hands the time of `timeout` to the host.

import { timeouts } from "../timeouts.js";

export class AbortSignal {
  aborted = false;
  reason = undefined;
  onabort = null;
  #listeners = new Set();

  static abort(reason) {
    const signal = new AbortSignal();
    signal.abortFor(reason);
    return signal;
  }

  static any(signals) {
    const any = new AbortSignal();
    for (const signal of signals) {
      if (signal.aborted) any.abortFor(signal.reason);
      signal.addEventListener("abort", () => any.abortFor(signal.reason));
      if (timeouts.has(signal)) timeouts.set(any, Math.min(timeouts.get(signal), timeouts.get(any) ?? Infinity));
    }
    return any;
  }

  static timeout(milliseconds) {
    const signal = new AbortSignal();
    timeouts.set(signal, milliseconds);
    return signal;
  }

  throwIfAborted() {
    if (this.aborted) throw this.reason;
  }

  addEventListener(type, listener) {
    if (type === "abort") this.#listeners.add(listener);
  }

  removeEventListener(type, listener) {
    if (type === "abort") this.#listeners.delete(listener);
  }

  abortFor(reason = new DOMException("This operation was aborted", "AbortError")) {
    if (this.aborted) return;
    Object.assign(this, { aborted: true, reason });
    for (const listener of [this.onabort, ...this.#listeners]) listener?.call(this, { type: "abort", target: this });
  }
}

export class AbortController {
  signal = new AbortSignal();

  abort(reason) {
    this.signal.abortFor(reason);
  }
}
