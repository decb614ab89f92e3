// Builds handlers with the SDK and deploys them to a real node.

import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";

import { BINARY, Nodes } from "../page/nodes.js";

export const SDK = resolve(import.meta.dirname, "../../sdk/javascript");

export class TestNode {
  #directory = mkdtempSync(join(tmpdir(), "shardloom-packages-"));

  /** @param {Nodes} cluster */
  constructor(cluster) {
    this.cluster = cluster;
  }

  /**
   * Starts a cluster whose workloads may be granted access to loopback addresses. Requests go to its first node.
   *
   * @param {string[]} flags of `shardloom node`
   */
  static async start(nodes = 1, flags = []) {
    return new TestNode(await Nodes.start(nodes, ["--set", "http.loopback_grants=true", ...flags]));
  }

  /**
   * Builds a handler. Returns the component's path and size, and the build's notes.
   *
   * @param {string} name
   * @param {string} source relative to this directory
   */
  async build(name, source, sdk = SDK) {
    const path = join(this.#directory, `${name}.wasm`);
    const script = join(sdk, "bin/componentize.js");
    const { stderr } = await promisify(execFile)(process.execPath, [script, source, "--out", path], { cwd: import.meta.dirname });
    return { path, bytes: statSync(path).size, notes: stderr };
  }

  /**
   * @param {string} name
   * @param {string} source relative to this directory
   * @param {string[]} flags of `shardloom deploy`
   */
  async deploy(name, source, ...flags) {
    const component = await this.build(name, source);
    await this.cluster.command("deploy", component.path, ...flags);
    return component;
  }

  /**
   * Creates a project and deploys it. Returns the deploy's output.
   *
   * @param {string} name
   * @param {string} language
   * @param {string} template
   */
  async deployTemplate(name, language, template) {
    return this.cluster.command("deploy", await this.createProject(name, language, template));
  }

  /**
   * Returns the directory of a new project.
   *
   * @param {string} name
   * @param {string} language
   * @param {string} template
   */
  async createProject(name, language, template) {
    const parent = mkdtempSync(join(this.#directory, "checkout-"));
    await promisify(execFile)(BINARY, ["new", name, "--lang", language, "--template", template], { cwd: parent });
    return join(parent, name);
  }

  /** @param {string} path */
  url(path) {
    return this.cluster.url(0, path);
  }

  /**
   * Calls a shard handler with a JSON body, and returns its JSON reply.
   *
   * @param {string} workload
   * @param {string} key
   * @param {string} method
   * @param {unknown} [body]
   */
  async call(workload, key, method, body = null) {
    const url = this.url(`/v1/call/${workload}/${key}?method=${method}`);
    const response = await fetch(url, { method: "POST", body: JSON.stringify(body) });
    const text = await response.text();
    if (response.ok) return JSON.parse(text);
    const logs = await this.cluster.command("logs", workload);
    throw new Error(`${method}: ${response.status} ${text}\n${logs.slice(-2_000)}`);
  }

  /**
   * Returns the index of the node that owns an object.
   *
   * @param {string} workload
   * @param {string} key
   * @param {string} query one of its queries
   */
  async owner(workload, key, query) {
    const headers = { authorization: `Bearer ${this.cluster.token}` };
    const response = await fetch(this.url(`/v1/call/${workload}/${key}?method=${query}`), { headers });
    if (!response.ok) throw new Error(await response.text());
    return Number(/(\d+):/.exec(response.headers.get("shardloom-node-http"))[1]) - 1;
  }

  /**
   * Returns a workload's workflow runs.
   *
   * @param {string} workload
   * @param {string[]} filters of `shardloom workflow list`
   */
  async runs(workload, ...filters) {
    return JSON.parse(await this.cluster.command("workflow", "list", workload, "--json", "--limit", "10000", ...filters)).runs;
  }

  /** Returns the CPU time that a node has used. Linux only. */
  cpuSeconds(index = 0) {
    const fields = readFileSync(`/proc/${this.cluster.pid(index)}/stat`, "utf8").split(") ")[1].split(" ");
    return (Number(fields[11]) + Number(fields[12])) / 100;
  }

  async stop() {
    await this.cluster.end();
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
