// Detects a hung or partitioned node about as fast as a forwarding node would. All calls to a node share its probes.

import { probeNode } from "./liveness.js";

/** A probe is sent only if a call has waited for a whole interval, so fast calls cause none. */
const INTERVAL_MS = 250;
/** Long enough to open a TLS connection to another continent. */
const PROBE_TIMEOUT_MS = 1000;

export class OwnerWatch {
  #origin;
  /** @type {Set<AbortController>} The calls in flight, oldest first. */
  #calls = new Set();
  #isRunning = false;
  /** @type {ReturnType<typeof probeNode> | undefined} */
  #probe;

  /** @param {string} origin */
  constructor(origin) {
    this.#origin = origin;
  }

  /** Watches a call until `stop` is called. `signal` is aborted if the node cannot serve it. */
  watch() {
    const call = new AbortController();
    this.#calls.add(call);
    if (!this.#isRunning) void this.#run();
    return { signal: call.signal, stop: () => this.#calls.delete(call) };
  }

  /** Returns the node's fault, if any. */
  probe() {
    return (this.#probe ??= probeNode(this.#origin, PROBE_TIMEOUT_MS).finally(() => (this.#probe = undefined)));
  }

  async #run() {
    this.#isRunning = true;
    while (this.#calls.size > 0) {
      const [oldest] = this.#calls;
      // The timer must not delay the exit of Node.js. Browsers have no `unref`.
      await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS).unref?.());
      if (this.#calls.has(oldest) && (await this.probe())) {
        for (const call of this.#calls) call.abort(new Error("the node stopped responding or lost its lease"));
      }
    }
    this.#isRunning = false;
  }
}
