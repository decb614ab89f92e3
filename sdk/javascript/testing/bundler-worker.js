// The worker thread of `bundler.js`.

/// <reference types="node" />

import { workerData } from "node:worker_threads";

/** @type {{ port: import("node:worker_threads").MessagePort, isDone: Int32Array }} */
const { port, isDone } = workerData;

port.on("message", async ({ name, values }) => {
  try {
    // The blocked thread would not see a failed static import, such as that of a missing esbuild.
    const tasks = await import("./bundler-tasks.js");
    port.postMessage({ result: await Reflect.get(tasks, name)(...values) });
  } catch (error) {
    port.postMessage({ error });
  }
  Atomics.store(isDone, 0, 1);
  Atomics.notify(isDone, 0);
});
