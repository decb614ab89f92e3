// Cron triggers. All projects are prepared first, and then share one minute boundary, at which a node is dead.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Nodes, PATIENT_DEPLOYS, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const MINUTE_MS = 60_000;
/** The owner of the scheduler dies this long before the minute starts, so that the tick waits for the failover. */
const KILL_LEAD_MS = 1000;
/** Longer than the first backoff of a failed timer. */
const RETRY_MS = 2000;
const [RECORDS, THROWS, HANGS, NEVER] = ["* * * * *", "*/1 * * * *", "0-59 * * * *", "0 0 30 2 *"];

const WITH_OBJECTS = `
  import { DurableObject } from "cloudflare:workers";
  export class Log extends DurableObject {
    add(entry) { this.ctx.storage.kv.put("entries", [...this.entries(), entry]); }
    entries() { return this.ctx.storage.kv.get("entries") ?? []; }
  }
  export default {
    fetch: async (_, env) => Response.json(await env.LOG.getByName("log").entries()),
    async scheduled(controller, env, ctx) {
      const { cron, scheduledTime, type } = controller;
      controller.noRetry();
      ctx.waitUntil(scheduler.wait(100).then(() => env.LOG.getByName("log").add({ cron, scheduledTime, type, variables: Object.keys(env) })));
      if (cron === "${THROWS}") throw new RangeError("a bug");
      if (cron === "${HANGS}") await scheduler.wait(50_000);
    },
  };`;
const OBJECTS = { durable_objects: { bindings: [{ name: "LOG", class_name: "Log" }] }, migrations: [{ tag: "v1", new_sqlite_classes: ["Log"] }] };
const WITHOUT_OBJECTS = `
  import { WorkerEntrypoint } from "cloudflare:workers";
  export default class extends WorkerEntrypoint {
    scheduled({ scheduledTime }) { console.log(\`ran at \${scheduledTime} in \${this.env.STAGE} with \${this.env.KEY === "hidden"}\`); }
  }`;

describe("cron triggers", () => {
  const directories = [];
  let cluster, jobs, minute;

  /** Writes a project, or a new Wrangler file for the project in `directory`. */
  function write(fields, source, directory = mkdtempSync(join(tmpdir(), "shardloom-crons-"))) {
    directories.push(directory);
    writeFileSync(join(directory, "wrangler.json"), JSON.stringify({ main: "worker.js", compatibility_date: "2026-01-01", ...fields }));
    writeFileSync(join(directory, "worker.js"), source);
    return directory;
  }
  const logsOf = (name) => cluster.command("logs", `${name}-objects`);
  const timersOf = (name) => cluster.command("timers", `${name}-objects`);
  const runs = async () => (await jobs.endpoint.json("/")).filter(({ scheduledTime }) => scheduledTime === minute);

  async function schedulerOwner() {
    const response = await fetch(cluster.url(0, "/v1/call/jobs-objects/cron-triggers?method=key"), { headers: { authorization: `Bearer ${cluster.token}` } });
    return Number(/(\d+):/.exec(response.headers.get("shardloom-node-http"))[1]) - 1;
  }

  before(async () => {
    cluster = await Nodes.start(3, PATIENT_DEPLOYS);
    // Clients use the first node, so it must not own the scheduler.
    await cluster.command("node", "quarantine", "node-1");

    const fields = { name: "jobs", vars: { STAGE: "live" }, ...OBJECTS };
    jobs = new Deployment(cluster, write({ ...fields, triggers: { crons: [HANGS, THROWS, RECORDS, NEVER] } }, WITH_OBJECTS));
    await jobs.deploy();
    // A version without crons stops the scheduler at its next tick, and a rollback starts it again.
    await cluster.command("deploy", write(fields, WITH_OBJECTS, jobs.project));
    // The command fails if a tick has already cancelled the timer.
    await cluster.command("timers", jobs.workload, "cron-triggers", "--run", "cron").catch(String);
    await until("the scheduler to stop", async () => !/^cron-triggers /m.test(await timersOf("jobs")));
    await cluster.command("rollback", jobs.workload);

    const plain = write({ name: "plain", triggers: { crons: [RECORDS] }, env: { staging: { vars: { STAGE: "staging" } } } }, WITHOUT_OBJECTS);
    await cluster.command("deploy", plain);
    await cluster.command("undeploy", "plain", "--yes");
    await cluster.command("build", plain, "--env", "staging");
    await cluster.command("deploy", plain, "--env", "staging", "--no-build");
    writeFileSync(join(plain, "secret"), "hidden");
    await cluster.command("secrets", "set", "plain@staging", "KEY", "--file", join(plain, "secret"));

    const owner = await until("an owner other than the first node", schedulerOwner);
    minute = Math.ceil((Date.now() + KILL_LEAD_MS) / MINUTE_MS) * MINUTE_MS;
    await sleep(minute - KILL_LEAD_MS - Date.now());
    await cluster.kill(owner);
    await until("a new owner", async () => (await schedulerOwner()) !== owner);
    cluster.begin(owner);
  });

  after(async () => {
    await cluster?.end();
    for (const directory of directories) rmSync(directory, { recursive: true, force: true });
  });

  it("runs each due cron once, beside one that is slow and one that fails", async () => {
    await until("three runs", async () => (await runs()).length >= 3);
    // A repeated tick, or a repeated submission, must start nothing.
    await cluster.command("timers", jobs.workload, "cron-triggers", "--run", "cron");
    const key = `cron-triggers/${new Date(minute).toISOString().slice(0, 16)}/${RECORDS}`;
    await cluster.command("call", jobs.workload, key, "--method", "rpc", "--body", JSON.stringify({ cron: RECORDS, scheduledTime: minute }));
    await sleep(RETRY_MS);
    const expected = [RECORDS, THROWS, HANGS].map((cron) => ({ cron, scheduledTime: minute, type: "scheduled", variables: ["LOG", "STAGE"] }));
    assert.deepEqual((await runs()).sort((one, other) => (one.cron < other.cron ? -1 : 1)), expected);
  });

  it("reports a failure, and keeps the schedule", async () => {
    await until("the log", async () => /the cron "\*\/1 \* \* \* \*" failed: RangeError: a bug/.test(await logsOf("jobs")));
    await until("the failed timer", async () => /scheduled\(\) threw RangeError: a bug/.test(await logsOf("jobs")));
    const { timers } = JSON.parse(await cluster.command("timers", jobs.workload, "cron-triggers", "--json"));
    assert.deepEqual(timers.map(({ due_unix_ms: due }) => [due > minute, due % MINUTE_MS]), [[true, 0]]);
  });

  it("runs a WorkerEntrypoint without objects, with its environment and secrets", async () => {
    await until("the run", async () => (await cluster.command("logs", "plain-objects@staging")).includes(`ran at ${minute} in staging with true`));
  });

  it("starts no run of an undeployed Worker", async () => {
    await until("the tick", async () => /was skipped, because the Worker is undeployed/.test(await logsOf("plain")));
    assert.doesNotMatch(await logsOf("plain"), new RegExp(`ran at ${minute}`));
  });
});
