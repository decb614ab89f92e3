// Measures a job across this process, its children and a server. Linux only.

import { readFileSync } from "node:fs";

const POLL_MS = 10;
const MS_PER_TICK = 10;

/**
 * @typedef {object} Cost
 * @property {number} elapsed In milliseconds.
 * @property {number} cpu In milliseconds, of the clients and the server together.
 * @property {number} memory In MiB: the growth of the server's anonymous memory, plus the peak of the largest child.
 */

/** Returns a file of a process, or nothing if it has exited. */
function readProc(pid, file) {
  try {
    return readFileSync(`/proc/${pid}/${file}`, "utf8");
  } catch (error) {
    if (error.code === "ENOENT" || error.code === "ESRCH") return "";
    throw error;
  }
}

/** Returns the CPU time of a process, and of its children that have exited. */
function cpuMs(pid) {
  const fields = readProc(pid, "stat").split(") ")[1].split(" ");
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) * MS_PER_TICK;
}

const anonymousMiB = (pid) => Number(/^RssAnon:\s*(\d+)/m.exec(readProc(pid, "status"))?.[1] ?? 0) / 1024;
const children = () => readProc("self", `task/${process.pid}/children`).split(" ").filter(Boolean);

/**
 * @param {number | undefined} server A process ID. Without one, the whole job runs in this process and its children.
 * @param {() => unknown} job
 * @returns {Promise<Cost>}
 */
export async function measure(server, job) {
  const earlierChildren = new Set(children());
  const serverMiB = () => (server === undefined ? 0 : anonymousMiB(server));
  const totalCpuMs = () => cpuMs("self") + (server === undefined ? 0 : cpuMs(server));
  const before = { memory: serverMiB(), cpu: totalCpuMs(), time: performance.now() };
  const peak = { server: before.memory, child: 0 };
  const sample = () => {
    peak.server = Math.max(peak.server, serverMiB());
    peak.child = Math.max(peak.child, ...children().filter((pid) => !earlierChildren.has(pid)).map(anonymousMiB));
  };
  const sampler = setInterval(sample, POLL_MS);
  try {
    await job();
    sample();
  } finally {
    clearInterval(sampler);
  }
  return { elapsed: performance.now() - before.time, cpu: totalCpuMs() - before.cpu, memory: peak.server - before.memory + peak.child };
}
