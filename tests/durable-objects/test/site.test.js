// Files, secrets and missing bindings, which workerd alone does not have.

import assert from "node:assert/strict";
import { appendFileSync, cpSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, describe, it } from "node:test";

import { Nodes, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const PROJECT = resolve(import.meta.dirname, "../programs/site");

describe("a Wrangler project", () => {
  let cluster, deployment, endpoint;
  before(async () => {
    cluster = await Nodes.start(1);
    deployment = new Deployment(cluster, PROJECT);
    await deployment.deploy();
    ({ endpoint } = deployment);
  });
  after(() => cluster?.end());

  const untilCount = (name, count) => until(`the count ${count} of ${name}`, async () => (await endpoint.json(`/read?${name}`)).object.count === count);

  it("serves files, but not to objects", async () => {
    const navigate = async (path) => (await endpoint.request(path, { headers: { accept: "text/html", "sec-fetch-mode": "navigate" } })).text;
    assert.match(await navigate("/about"), /About/);
    assert.match(await navigate("/rooms/7"), /Home/);
    assert.match(await endpoint.json("/object-file"), /does not support the assets binding in a Durable Object/);
  });

  it("names a missing binding on use", async () => {
    assert.match(await endpoint.json("/upload"), /does not support the binding UPLOADS \(r2_buckets\)/);
  });

  it("logs an option that has no effect", async () => {
    await endpoint.json("/read");
    await until("the warning", async () => /ignores the stub option locationHint/.test(await cluster.command("logs", "site")));
  });

  it("gives objects the variables and the Worker's secrets, but not the reverse", async () => {
    const setSecret = (workload, file) => cluster.command("secrets", "set", workload, "API_KEY", "--file", resolve(PROJECT, "public", file));
    await setSecret("site", "index.html");
    await until("the Worker's secret", async () => (await endpoint.json("/read")).worker);
    await until("the inherited secret", async () => (await endpoint.json("/read")).object.secret);
    const before = await endpoint.json("/read");
    assert.deepEqual(before.object, { title: "Site", secret: "<h1>Home</h1>" });
    await setSecret("site-objects", "about.html");
    await until("the object's own secret", async () => /About/.test((await endpoint.json("/read")).object.secret));
    assert.deepEqual((await endpoint.json("/read")).worker, before.worker);
  });

  it("completes calls that the Worker does not await", async () => {
    await endpoint.json("/unawaited?a");
    await untilCount("a", 2);
  });

  it("responds before a waitUntil task has finished", async (t) => {
    const streamed = mkdtempSync(join(tmpdir(), "shardloom-streamed-"));
    t.after(() => rmSync(streamed, { recursive: true }));
    cpSync(PROJECT, streamed, { recursive: true, filter: (path) => !path.endsWith(".shardloom") });
    appendFileSync(join(streamed, "shardloom.toml"), "stream = true\n");
    for (const [name, project] of Object.entries({ streamed, buffered: PROJECT })) {
      await cluster.command("deploy", project);
      // The task waits for the second request.
      await endpoint.json(`/background?${name}`);
      await endpoint.json(`/unawaited?${name}`);
      await untilCount(name, 3);
    }
  });

  it("responds if a waitUntil task can never finish, and logs that", async () => {
    assert.equal(await endpoint.json("/stalled"), null);
    await until("the error", async () => /a waitUntil task failed.*can never finish/.test(await cluster.command("logs", "site")));
  });

  it("runs timeouts during a pause, and alarms after it", async () => {
    const names = Array.from({ length: 40 }, (_, number) => `paused${number}`);
    await cluster.command("pause", "site-objects");
    for (const name of names) await endpoint.json(`/schedule?${name}`);
    for (const name of names) await untilCount(name, 10);
    await cluster.command("resume", "site-objects");
    for (const name of names) await untilCount(name, 11);
  });

  it("gives a restored copy its own name", async (t) => {
    const backup = mkdtempSync(join(tmpdir(), "shardloom-backup-"));
    t.after(() => rmSync(backup, { recursive: true }));
    await endpoint.json("/unawaited?original");
    await untilCount("original", 2);
    await cluster.command("backup", backup);
    const [original, copy] = [await deployment.keyOf("Vault/?original"), await deployment.keyOf("Vault/?copy")];
    await cluster.command("restore", backup, "--workload", "site-objects", "--key", original, "--as", copy, "--yes");
    await untilCount("copy", 2);
    assert.equal(await endpoint.json("/name?copy"), "?copy");
  });

  it("applies a deploy's flags to the objects, or rejects them", async () => {
    await cluster.command("deploy", PROJECT, "--config", "COLOUR=teal");
    assert.match(await cluster.command("workloads", "site-objects", "--json"), /teal/);
    await assert.rejects(cluster.command("deploy", PROJECT, "--limit", "deadline_ms=5"), /does not accept --limit/);
    await assert.rejects(cluster.command("deploy", join(PROJECT, "wrangler.jsonc")), /pass the directory/);
    await assert.rejects(cluster.command("deploy", join(PROJECT, "worker.js")), /pass the directory/);
  });

  it("overrides variables that are not strings", async () => {
    assert.deepEqual(await endpoint.json("/variables"), Array(2).fill([true, 3, 5]));
    await cluster.command("deploy", PROJECT, "--config", "DEBUG=False", "--config", 'LIMITS={"rooms":9}', "--config", "RATE=0.5");
    await assert.rejects(cluster.command("deploy", PROJECT, "--config", "DEBUG=no"), /DEBUG must be true or false/);
    assert.deepEqual(await endpoint.json("/variables"), Array(2).fill([false, 9, 0.5]));
  });

  it("fails a response that never ends by name, and keeps the writes as for any other error", async () => {
    assert.match(await endpoint.json("/stream?b"), /does not support streaming responses from an object/);
    assert.equal((await endpoint.json("/read?b")).object.count, -1);
  });
});
