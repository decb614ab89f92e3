// One node with the programs of `programs/load`, and a service whose answers can be held back.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";

import { TestNode } from "../packages/node.js";
import { PATIENT_DEPLOYS } from "../page/nodes.js";
import { Deployment } from "./deployment.js";
import { Endpoint } from "./endpoint.js";

const PROJECT = join(import.meta.dirname, "programs/load");

export class SlowService {
  /** The responses that wait for `release`. */
  held = [];
  #isHolding = true;
  #server = createServer((_, response) => (this.#isHolding ? this.held.push(response) : response.end()));

  static async start() {
    const service = new SlowService();
    await once(service.#server.listen(0, "127.0.0.1"), "listening");
    service.url = `http://127.0.0.1:${service.#server.address().port}/`;
    return service;
  }

  release() {
    this.#isHolding = false;
    for (const response of this.held.splice(0)) response.end();
  }

  stop() {
    this.#server.close().closeAllConnections();
  }
}

export class LoadSite {
  /**
   * Deploys the Worker, and the class as the workloads `busy` and `quiet`.
   *
   * @param {Record<string, number>} limits
   */
  static async start(limits) {
    const flags = Object.entries(limits).flatMap(([name, value]) => ["--set", `limits.${name}=${value}`]);
    const site = new LoadSite();
    site.node = await TestNode.start(1, [...PATIENT_DEPLOYS, ...flags]);
    try {
      const { cluster } = site.node;
      const deployment = new Deployment(cluster, PROJECT);
      await deployment.deploy();
      const { path } = await site.node.build("resident", join(PROJECT, "resident.ts"));
      for (const name of ["busy", "quiet"]) await cluster.command("deploy", path, "--name", name, "--callers", "open", "--grant", "http:127.0.0.1");
      site.worker = deployment.endpoint;
      site.api = new Endpoint(site.worker.address, site.worker.address);
      return site;
    } catch (error) {
      await site.stop();
      throw error;
    }
  }

  call(workload, key, method, ...args) {
    return this.api.request(`/v1/call/${workload}/${key}?method=${method}`, { body: JSON.stringify(args) });
  }

  /** Returns the value of a series, such as `calls_refused_total{limit="queue_age"}`. */
  async metric(series) {
    const { text } = await this.api.request("/metrics", { headers: { authorization: `Bearer ${this.node.cluster.token}` } });
    return Number(text.split("\n").find((line) => line.startsWith(`shardloom_${series} `))?.split(" ").at(-1) ?? 0);
  }

  /** Returns a field of the node's `/proc/PID/status`, such as `VmHWM`, in MiB. */
  memoryMib(field) {
    return Number(new RegExp(`${field}:\\s+(\\d+)`).exec(readFileSync(`/proc/${this.node.cluster.pid(0)}/status`, "utf8"))[1]) / 1024;
  }

  /** Returns the node's CPU time. `/proc` counts it in hundredths of a second. */
  cpuMs() {
    const [user, system] = readFileSync(`/proc/${this.node.cluster.pid(0)}/stat`, "utf8").split(") ")[1].split(" ").slice(11, 13);
    return (Number(user) + Number(system)) * 10;
  }

  async join(room) {
    const peer = await this.worker.connect(`/room/${room}`);
    await peer.next();
    return peer;
  }

  stop() {
    return this.node.stop();
  }
}
