// A Wrangler project on a cluster, and the faults that tests inject there.

import { readWranglerFile } from "../../sdk/javascript/bin/wrangler/config-file.js";
import { until } from "../page/nodes.js";
import { Endpoint } from "./endpoint.js";

/** Clients use the first node. An object is given as `CLASS/NAME`. */
export class Deployment {
  /**
   * @param {import("../page/nodes.js").Nodes} cluster
   * @param {string} project
   */
  constructor(cluster, project) {
    this.cluster = cluster;
    this.project = project;
    this.name = readWranglerFile(project).string("name");
    this.workload = `${this.name}-objects`;
    this.endpoint = new Endpoint(new URL(cluster.url(0)).host, `${this.name}.localhost`);
  }

  deploy() {
    return this.cluster.command("deploy", this.project);
  }

  /** Deploys a new version, which drops all instances. */
  evictObjects() {
    return this.cluster.command("deploy", this.project, "--no-build", "--config", `EVICTED_AT=${Date.now()}`);
  }

  async keyOf(object) {
    return (await this.cluster.command("call", this.workload, object, "--method", "key")).trim();
  }

  async #ownerOf(object) {
    const path = `/v1/call/${this.workload}/${encodeURIComponent(await this.keyOf(object))}?method=key`;
    const response = await fetch(this.cluster.url(0, path), { headers: { authorization: `Bearer ${this.cluster.token}` } });
    return Number(/(\d+):/.exec(response.headers.get("shardloom-node-http"))[1]) - 1;
  }

  /** Returns the name of an object that the first node does not own, so that its clients survive a fault. */
  remoteName(className, prefix) {
    let count = 0;
    return until("an object on another node", async () => {
      const name = `${prefix}-${count++}`;
      return (await this.#ownerOf(`${className}/${name}`)) !== 0 && name;
    });
  }

  /** Kills the object's owner, and restarts it once another node has taken over. */
  async killOwner(object) {
    const owner = await this.#ownerOf(object);
    await this.cluster.kill(owner);
    await until("a new owner", async () => (await this.#ownerOf(object)) !== owner);
    this.cluster.begin(owner);
    await this.cluster.healthy(3);
  }

  async moveShard(object) {
    const owner = await this.#ownerOf(object);
    await this.cluster.command("node", "quarantine", `node-${owner + 1}`);
    await until("a new owner", async () => (await this.#ownerOf(object)) !== owner);
    await this.cluster.command("node", "release", `node-${owner + 1}`);
    await this.cluster.healthy(3);
  }
}
