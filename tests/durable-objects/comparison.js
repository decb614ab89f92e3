// Runs scripts against one program on workerd and on three nodes, and compares their transcripts.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { after, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Nodes } from "../page/nodes.js";
import { Deployment } from "./deployment.js";
import { DIFFERENCES } from "./differences.js";
import { startWorkerd } from "./workerd.js";

/** workerd evicts an object after ten idle seconds. */
const WORKERD_EVICTION_MS = 12_000;
const WORKERD_FAULTS = { killOwner() {}, moveShard() {}, evictObjects: () => sleep(WORKERD_EVICTION_MS) };

export class Comparison {
  /** Registers the hooks that start and stop both runtimes for the current suite. */
  constructor(program, nodeFlags = [], nodeCount = 3) {
    const project = resolve(import.meta.dirname, "programs", program);
    before(async () => {
      this.workerd = await startWorkerd(project);
      this.cluster = await Nodes.start(nodeCount, nodeFlags);
      // A move would make clients reconnect at a random point of a script.
      await this.cluster.command("rebalance", "pause");
      this.deployment = new Deployment(this.cluster, project);
      await this.deployment.deploy();
    });
    after(() => Promise.all([this.workerd?.stop(), this.cluster?.end()]));
  }

  /**
   * Requires equal transcripts, except for the entries in `differences.js`. Returns the cluster's transcript.
   *
   * @param {(endpoint: import("./endpoint.js").Endpoint, faults: typeof WORKERD_FAULTS) => Promise<Record<string, unknown>>} script
   */
  async check(script) {
    const [expected, actual] = await Promise.all([script(this.workerd.endpoint, WORKERD_FAULTS), this.#runOnCluster(script)]);
    for (const label of Object.keys(expected).filter((label) => label in DIFFERENCES)) {
      assert.deepEqual({ [label]: expected[label] }, { [label]: DIFFERENCES[label].workerd });
      expected[label] = DIFFERENCES[label].shardloom;
    }
    assert.deepEqual(actual, expected);
    return actual;
  }

  /** Sends DELETE to an object that aborts right after it has responded. On workerd, the abort sometimes overtakes the response. */
  async deleteAndAbort(endpoint, path) {
    const response = endpoint.request(path, { method: "DELETE" });
    if (endpoint === this.workerd.endpoint) await Promise.allSettled([response]);
    else assert.equal((await response).status, 200);
  }

  async #runOnCluster(script) {
    try {
      return await script(this.deployment.endpoint, this.deployment);
    } catch (error) {
      for (const workload of [this.deployment.name, this.deployment.workload]) console.error((await this.cluster.command("logs", workload)).slice(-3000));
      throw error;
    }
  }
}
