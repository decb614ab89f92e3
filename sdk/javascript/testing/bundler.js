// Runs esbuild for the module hooks. They cannot await, and esbuild's plugins work only in its asynchronous API, so this
// thread blocks while a worker does the work.

/// <reference types="node" />

import { MessageChannel, Worker, receiveMessageOnPort } from "node:worker_threads";

/** @typedef {typeof import("./bundler-tasks.js")} Tasks */

/** The longest wait for a task. The largest packages take seconds, so only a worker that has died reaches it. */
const WAIT_MS_MAX = 300_000;
const WORKER = new URL("./bundler-worker.js", import.meta.url);

/** @type {ReturnType<typeof start> | undefined} */
let channel;

function start() {
  const { port1, port2 } = new MessageChannel();
  const isDone = new Int32Array(new SharedArrayBuffer(4));
  new Worker(WORKER, { workerData: { port: port2, isDone }, transferList: [port2], execArgv: [] }).unref();
  return { port: port1, isDone };
}

/**
 * Calls a function of `bundler-tasks.js`, and waits for its result.
 *
 * @template {keyof Tasks} Name
 * @param {Name} name
 * @param {Parameters<Tasks[Name]>} values
 * @returns {Awaited<ReturnType<Tasks[Name]>>}
 */
export function runBundler(name, ...values) {
  const { port, isDone } = (channel ??= start());
  Atomics.store(isDone, 0, 0);
  port.postMessage({ name, values });
  // The notification for the previous task may arrive late.
  while (Atomics.wait(isDone, 0, 0, WAIT_MS_MAX) === "ok");
  const reply = receiveMessageOnPort(port)?.message;
  if (reply === undefined) {
    // A late reply must not answer the next task.
    channel = undefined;
    throw new Error(`esbuild did not respond within ${WAIT_MS_MAX / 1000} s; run the test again`);
  }
  if ("error" in reply) throw reply.error;
  return reply.result;
}
