// `node:process` and the global `process`.

import { "process.env" as env } from "../web/env.js";
import EventEmitter from "./events.js";
import { arch, platform, uptime } from "./os.js";

/**
 * Returns an output stream that writes to the workload's log.
 *
 * @param {number} fd
 * @param {(line: string) => void} log
 */
function logStream(fd, log) {
  return Object.assign(new EventEmitter(), {
    fd,
    isTTY: false,
    writable: true,
    /** @type {(chunk: string | Uint8Array, ...rest: unknown[]) => boolean} */
    write(chunk, ...rest) {
      log((typeof chunk === "string" ? chunk : new TextDecoder().decode(chunk)).replace(/\n$/, ""));
      const callback = rest.at(-1);
      if (typeof callback === "function") queueMicrotask(() => callback());
      return true;
    },
  });
}

const RESOURCE_COUNTERS = `userCPUTime systemCPUTime maxRSS sharedMemorySize unsharedDataSize unsharedStackSize minorPageFault
  majorPageFault swappedOut fsRead fsWrite ipcSent ipcReceived signalsCount voluntaryContextSwitches involuntaryContextSwitches`;

/** @param {string} names Separated by whitespace. */
const zeros = (names) => Object.fromEntries(names.split(/\s+/).map((name) => [name, 0]));

const nanoseconds = () => BigInt(Math.round(performance.now() * 1e6));

/** @param {[number, number]} [since] */
function hrtime([seconds, nanos] = [0, 0]) {
  const elapsed = nanoseconds() - BigInt(seconds) * 1_000_000_000n - BigInt(nanos);
  return [Number(elapsed / 1_000_000_000n), Number(elapsed % 1_000_000_000n)];
}

export const process = /* @__PURE__ */ (() =>
  Object.assign(new EventEmitter(), {
    env,
    title: "shardloom",
    arch: arch(),
    platform: platform(),
    pid: 1,
    ppid: 0,
    argv: [],
    argv0: "shardloom",
    execPath: "/shardloom",
    execArgv: [],
    // Packages compare `version` to select API features. They test `versions.node` to find out whether they
    // can use files, sockets and native add-ons, so it must be undefined.
    version: "v22.0.0",
    versions: {},
    release: { name: "shardloom" },
    features: {},
    config: { variables: {} },
    stdout: logStream(1, (line) => console.log(line)),
    stderr: logStream(2, (line) => console.error(line)),
    cwd: () => "/",
    uptime,
    // A component cannot measure its resources, and has no user.
    memoryUsage: Object.assign(() => zeros("rss heapTotal heapUsed external arrayBuffers"), { rss: () => 0 }),
    cpuUsage: () => zeros("user system"),
    resourceUsage: () => zeros(RESOURCE_COUNTERS),
    availableMemory: () => 0,
    constrainedMemory: () => 0,
    getActiveResourcesInfo: () => [],
    getuid: () => -1,
    geteuid: () => -1,
    getgid: () => -1,
    getegid: () => -1,
    getgroups: () => [],
    umask: () => 0o22,
    hrtime: Object.assign(hrtime, { bigint: nanoseconds }),
    /** @type {(callback: (...args: unknown[]) => void, ...args: unknown[]) => void} */
    nextTick: (callback, ...args) => queueMicrotask(() => callback(...args)),
    /** @type {(warning: string | Error) => void} */
    emitWarning: (warning) => console.warn(String(warning)),
  }))();

export default process;
