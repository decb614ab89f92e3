// The state that the loads of one run share.

import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../sdk/client-javascript/client.js";

/** The time that a call or a condition may take. It covers several faults in a row. */
export const TIMEOUT_MS = 120_000;

export class Run {
  isStopping = false;
  counts = {};

  constructor(nodes, mock) {
    this.nodes = nodes;
    this.mock = mock;
  }

  /** Returns an object's proxy, with a client of its own that starts at a random node. */
  object(workload, key) {
    const first = Math.floor(Math.random() * this.nodes.length);
    const client = new Client([...this.nodes.slice(first), ...this.nodes.slice(0, first)], { triesMax: 1_000 });
    return client.object(workload, key, { timeout: TIMEOUT_MS });
  }

  count(name) {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
  }

  /** Repeats an action until the faults are over. */
  async repeat(pauseMs, action) {
    for (let number = 0; !this.isStopping; number++) {
      await action(number);
      await sleep(Math.random() * pauseMs);
    }
  }
}

/** Retries a check until it passes. Throws its last error at the deadline. */
export async function eventually(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}
