// Real nodes for the tests, each a process of its own, on loopback addresses that no other cluster has.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const REPOSITORY = resolve(import.meta.dirname, "../..");
/** The binary that is tested. */
export const BINARY = resolve(REPOSITORY, process.env.SHARDLOOM_BIN ?? "target/debug/shardloom");
/** The same on every address. */
const PORT = 23080;
/** Other test runs have other process ids, and so other addresses. */
const SUBNET = `127.${((process.pid >> 8) % 250) + 2}.${(process.pid % 254) + 1}`;
/** The first node's origin, for flags that need it before the cluster starts. */
export const FIRST_ORIGIN = `http://${SUBNET}.1:${PORT}`;
/** Node flags for components that take minutes to compile on a busy machine. */
export const PATIENT_DEPLOYS = ["--set", "timings.compile_ms=500000", "--set", "timings.deploy_confirm_ms=500000"];
/** How long anything may take that a test waits for. */
const WAIT_MS_MAX = 30_000;
const POLL_MS = 50;

/**
 * Waits for a condition, and returns what it gives.
 *
 * @template T
 * @param {string} what for the error, if it does not come
 * @param {() => Promise<T> | T} condition
 * @returns {Promise<NonNullable<T>>}
 */
export async function until(what, condition, { timeoutMs = WAIT_MS_MAX, pollMs = POLL_MS } = {}) {
  const end = Date.now() + timeoutMs;
  let last = "";
  while (Date.now() < end) {
    try {
      const found = await condition();
      if (found) return found;
    } catch (error) {
      last = String(error);
    }
    await new Promise((go) => setTimeout(go, pollMs));
  }
  throw new Error(`${what}: not within ${timeoutMs / 1000} s. ${last}`);
}

/** A component of the repository that was built by `cargo xtask guests`. */
export function guest(/** @type {string} */ name) {
  const path = join(process.env.SHARDLOOM_GUESTS ?? join(REPOSITORY, "target/guests"), `${name}.wasm`);
  if (!existsSync(path)) throw new Error(`${path} is not there: run \`cargo xtask guests\` first`);
  return path;
}

/** Returns the directory of a project in `examples`. */
export function example(/** @type {string} */ name) {
  return join(REPOSITORY, "examples", name);
}

export class Nodes {
  #directory = mkdtempSync(join(tmpdir(), "shardloom-page-"));
  /** @type {(import('node:child_process').ChildProcess | undefined)[]} */
  #processes = [];
  #flags;
  token = "";

  /** @param {string[]} flags */
  constructor(flags) {
    this.#flags = flags;
  }

  /**
   * Starts a cluster.
   *
   * @param {number} count
   * @param {string[]} [flags] of every node
   */
  static async start(count, flags = []) {
    const nodes = new Nodes(flags);
    try {
      nodes.begin(0, ["--bootstrap", "--shards", "64"]);
      const file = join(nodes.#directory, "node-1", "admin.token");
      nodes.token = await until("the admin token", () =>
        existsSync(file) ? readFileSync(file, "utf8").trim() : "",
      );
      await until("the first node", async () => (await fetch(nodes.url(0, "/readyz"))).ok);
      for (let index = 1; index < count; index += 1) {
        const { token } = await nodes.ask("POST", "/v1/admin/tokens");
        nodes.begin(index, ["--join", `${SUBNET}.1:${PORT + 1}`, "--token", token]);
      }
      await nodes.healthy(count);
      return nodes;
    } catch (error) {
      nodes.tell();
      nodes.end();
      throw error;
    }
  }

  /**
   * @param {number} index from 0
   * @param {string} [path]
   */
  url(index, path = "") {
    return `http://${SUBNET}.${index + 1}:${PORT}${path}`;
  }

  /**
   * Starts one, or starts it again.
   *
   * @param {number} index
   * @param {string[]} [more]
   */
  begin(index, more = []) {
    const name = `node-${index + 1}`;
    const places = ["http", "peer", "gossip"].flatMap((kind, more) => [
      `--${kind}`,
      `${SUBNET}.${index + 1}:${PORT + more}`,
    ]);
    const log = openSync(join(this.#directory, `${name}.log`), "a");
    const data = join(this.#directory, name);
    const words = ["node", "--data", data, "--name", name, ...places, ...this.#flags, ...more];
    this.#processes[index] = spawn(BINARY, words, {
      stdio: ["ignore", log, log],
      env: { ...process.env, XDG_CONFIG_HOME: this.#directory },
    });
  }

  /** Returns a node's process ID. */
  pid(/** @type {number} */ index) {
    return this.#processes[index]?.pid;
  }

  /**
   * Pauses a node, and waits until all its threads have stopped. The kernel delivers SIGSTOP to one thread,
   * and the others can answer requests until that thread is scheduled.
   */
  async pause(/** @type {number} */ index) {
    this.#processes[index]?.kill("SIGSTOP");
    const tasks = `/proc/${this.pid(index)}/task`;
    const isStopped = (/** @type {string} */ task) =>
      /^State:\s+T/m.test(readFileSync(join(tasks, task, "status"), "utf8"));
    await until("every thread to stop", () => readdirSync(tasks).every(isStopped));
  }

  /** Resumes a paused node. */
  resume(/** @type {number} */ index) {
    this.#processes[index]?.kill("SIGCONT");
  }

  /** Stops a node and waits for its exit. By default, it dies as in a power cut. */
  async kill(/** @type {number} */ index, /** @type {NodeJS.Signals} */ signal = "SIGKILL") {
    const process = this.#processes[index];
    if (!process || process.exitCode !== null || process.signalCode !== null) return;
    const ended = once(process, "exit");
    process.kill(signal);
    await ended;
  }

  /** Waits until so many nodes serve all shards, and nothing moves. */
  healthy(/** @type {number} */ count) {
    return until(`${count} healthy nodes`, async () => {
      const status = await this.ask("GET", "/v1/status");
      const live = status.nodes.filter(
        (/** @type {any} */ node) => node.state === "live" && node.shards_held === 64,
      );
      const voters = status.nodes.filter((/** @type {any} */ node) => node.role !== "learner").length;
      return (
        live.length === count &&
        status.shards.served === 64 &&
        voters === count &&
        status.moves.in_flight === 0
      );
    });
  }

  /**
   * Asks the API, of the first node that answers.
   *
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body]
   * @returns {Promise<any>}
   */
  async ask(method, path, body) {
    const headers = { authorization: `Bearer ${this.token}` };
    const response = await fetch(this.url(0, path), {
      method,
      headers,
      body: body === undefined ? undefined : JSON.stringify(body),
    });
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
    return response.json();
  }

  /** Runs a command, and returns what it prints. */
  async command(/** @type {string[]} */ ...words) {
    const env = {
      ...process.env,
      XDG_CONFIG_HOME: this.#directory,
      SHARDLOOM_SERVER: this.url(0),
      SHARDLOOM_ADMIN_TOKEN: this.token,
    };
    const child = spawn(BINARY, words, { env, stdio: ["ignore", "pipe", "pipe"] });
    let said = "";
    child.stdout.on("data", (part) => (said += part));
    child.stderr.on("data", (part) => (said += part));
    const [code] = await once(child, "close");
    if (code !== 0) throw new Error(`shardloom ${words.join(" ")} ended with ${code}: ${said}`);
    return said;
  }

  /** Prints what the nodes have logged: a test has failed. */
  tell() {
    for (const index of this.#processes.keys()) {
      const log = join(this.#directory, `node-${index + 1}.log`);
      console.error(
        `--- node-${index + 1}\n${existsSync(log) ? readFileSync(log, "utf8").slice(-4_000) : ""}`,
      );
    }
  }

  /** Ends all nodes, and removes what they have kept. */
  async end() {
    await Promise.all(this.#processes.map((_, index) => this.kill(index)));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
