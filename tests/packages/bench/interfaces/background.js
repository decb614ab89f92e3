// Jobs that continue after their call: timers, messages and workflows. Their baseline makes as many plain writes.

import { copyFileSync } from "node:fs";
import { join } from "node:path";

import { Client } from "../../../../sdk/client-javascript/client.js";
import { call, repeat, WORKLOAD } from "./http.js";

/** Starts a job, and waits for the update that ends it. */
async function finish(query, start, isDone) {
  const updates = query.subscribe();
  await updates.next();
  await start();
  for await (const { data } of updates) if (isDone(data)) return;
}

/** @returns {import("./main.js").Case} */
function withWrites(name, count, run) {
  return {
    name,
    baseline: "one write each",
    prepare: async ({ origin, key, scale }) => ({
      ours: () => run(new Client([origin]), key, count * scale),
      theirs: () => repeat(count * scale, (index) => call(origin, `${key}-plain`, "put", index)),
    }),
  };
}

const object = (method) => (client, key, count) => {
  const stub = client.object(WORKLOAD, key);
  return finish(stub.get, () => stub[method](count), (data) => data === true);
};

const workflow = (shape, workload = "shapes") => (client, key, count) => {
  const run = client.object(workload, key);
  const start = async () => {
    await run.start(shape, count);
    if (shape === "signals") await repeat(count, () => run.signal("next"));
    if (shape === "approvals") await repeat(count, (index) => run.signal(`approval ${count - 1 - index}`));
  };
  return finish(run.status, start, (status) => status?.status === "completed");
};

/** @type {Promise<unknown> | undefined} */
let pythonDeploy;

async function deployPython(node) {
  const project = await node.createProject("python-shapes", "python", "counter");
  copyFileSync(join(import.meta.dirname, "../../handlers/interfaces-workflow.py"), join(project, "handler.py"));
  await node.cluster.command("deploy", project, "--callers", "open");
}

/** @returns {import("./main.js").Case} */
function pythonWorkflow(name, shape) {
  const job = withWrites(name, 100, workflow(shape, "python-shapes"));
  return { ...job, prepare: (context) => (pythonDeploy ??= deployPython(context.node)).then(() => job.prepare(context)) };
}

export const cases = [
  withWrites("Timers: a chain (300)", 300, object("tick")),
  withWrites("Messages: out and back (90 objects)", 90, object("gather")),
  withWrites("Workflow: steps in sequence (100)", 100, workflow("sequence")),
  withWrites("Workflow: steps in Promise.all (100)", 100, workflow("parallel")),
  withWrites("Workflow: pairs of steps in Promise.all (100)", 100, workflow("pipelines")),
  withWrites("Workflow: steps of which a tenth fail once (100)", 100, workflow("flaky")),
  withWrites("Workflow: steps in Promise.all of which a tenth fail once (100)", 100, workflow("flaky parallel")),
  withWrites("Workflow: steps of which ten fail once (100)", 100, workflow("ten failures")),
  withWrites("Workflow: steps in Promise.all of which ten fail once (100)", 100, workflow("ten parallel failures")),
  withWrites("Workflow: signals (100)", 100, workflow("signals")),
  withWrites("Workflow: calls in Promise.all (100)", 100, workflow("calls")),
  withWrites("Workflow: sleeps in Promise.all (100)", 100, workflow("sleeps")),
  withWrites("Workflow: waits in Promise.all (100)", 100, workflow("approvals")),
  pythonWorkflow("Python workflow: steps in sequence (100)", "sequence"),
  pythonWorkflow("Python workflow: steps of which a tenth fail once (100)", "flaky"),
  pythonWorkflow("Python workflow: steps in gather of which a tenth fail once (100)", "flaky parallel"),
];
