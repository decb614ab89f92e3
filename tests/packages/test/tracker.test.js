// `examples/tracker` on three nodes: its own scenario and CI script, its page, and a large attachment in SeaweedFS.
// SHARDLOOM_MEGABYTES sets the size of that file, and SHARDLOOM_RATE limits the client to so many MB/s.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, describe, it } from "node:test";
import { promisify } from "node:util";

import { skip } from "../../page/browser.js";
import { BINARY, PATIENT_DEPLOYS, example, until } from "../../page/nodes.js";
import { TestNode } from "../node.js";
import { startBucket } from "../seaweedfs.js";
import { Site } from "../site.js";
import { transfer } from "../transfer.js";

const PROJECT = example("tracker");
const HOST = "tracker.localhost";
const MEGABYTES = Number(process.env.SHARDLOOM_MEGABYTES ?? 200);
const RATE = Number(process.env.SHARDLOOM_RATE ?? Infinity);
const GROWTH_MIB_MAX = 50;

describe("the tracker example", { timeout: 1_800_000 }, () => {
  const directory = mkdtempSync(join(tmpdir(), "shardloom-"));
  let cluster, node, bucket;

  /** Runs a program in the project, with the cluster as the CLI's target. */
  async function run(program, ...words) {
    const target = { SHARDLOOM_SERVER: cluster.url(0), SHARDLOOM_ADMIN_TOKEN: cluster.token, TRACKER_NODE: new URL(cluster.url(1)).host };
    // With NODE_TEST_CONTEXT, a nested test runner would report to this one instead of failing.
    const own = { SHARDLOOM_BIN: BINARY, PATH: `${directory}:${process.env.PATH}`, XDG_CONFIG_HOME: directory, NODE_TEST_CONTEXT: undefined };
    const env = { ...process.env, ...target, ...own, STAGING_URL: "http://staging.tracker.example.com" };
    return (await promisify(execFile)(program, words, { cwd: PROJECT, env })).stdout;
  }

  before(async () => {
    symlinkSync(BINARY, join(directory, "shardloom"));
    node = await TestNode.start(3, PATIENT_DEPLOYS);
    ({ cluster } = node);
    bucket = await startBucket();
    const config = { BUCKET_URL: bucket.url, S3_ACCESS_KEY: bucket.accessKey, S3_SECRET_KEY: bucket.secretKey };
    await cluster.command("deploy", PROJECT, "--env", "local", ...Object.entries(config).map(([name, value]) => `--config=${name}=${value}`));
  });
  after(async () => {
    await Promise.all([node?.stop(), bucket?.stop()]);
    rmSync(directory, { recursive: true });
  });

  it("passes the scenario of its own tests", async () => {
    assert.match(await run("npm", "run", "check", "--", `http://${HOST}`, "--webhooks"), /has passed/);
  });

  it("passes the sample of the testing guide", async () => {
    const [, sample] = /```typescript\n([^]*?)```/.exec(readFileSync(join(PROJECT, "../../docs/guides/testing.md"), "utf8"));
    writeFileSync(join(directory, "sample.test.ts"), sample);
    assert.match(await run(process.execPath, "--import", "@shardloom/guest/testing/register", join(directory, "sample.test.ts")), /pass 1/);
  });

  it("streams an attachment both ways with bounded memory", async (t) => {
    const headers = { host: HOST, cookie: "" };
    async function send(method, path, json = {}) {
      const [response] = await once(request(cluster.url(0, path), { method, headers }).end(JSON.stringify(json)), "response");
      const body = await text(response);
      assert.ok(response.statusCode < 300, `${path}: ${body}`);
      headers.cookie ||= response.headers["set-cookie"][0].split(";")[0];
      return true;
    }
    const project = "/api/orgs/files/projects/web";
    await send("POST", "/api/register", { user: "uploader", password: randomUUID() });
    for (const path of ["/api/orgs/files", project]) await send("PUT", path);
    await send("POST", `${project}/items`, { title: "A large file" });
    const path = `${project}/items/1/attachments`;
    await until("the bucket's first volume", () => send("POST", `${path}?name=first`));

    const downloadUrl = (reply) => cluster.url(0, `${path}/${JSON.parse(reply).id}`);
    const result = await transfer(cluster.url(0, `${path}?name=large`), { pid: cluster.pid(0), megabytes: MEGABYTES, rate: RATE, method: "POST", headers, downloadUrl });
    t.diagnostic(JSON.stringify(result));
    assert.ok(result.growthMiB < GROWTH_MIB_MAX, `the node grew by ${result.growthMiB} MiB`);
  });

  it("shows a new item in another window, with a date in the user's locale", { skip }, async (t) => {
    const site = new Site(cluster, HOST);
    const browser = await site.startBrowser();
    t.after(() => browser.close());
    const context = await browser.newContext({ locale: "de-DE", timezoneId: "Europe/Berlin" });
    const [writer, reader] = [await context.newPage(), await context.newPage()];
    async function submit(button, fields) {
      for (const [label, value] of Object.entries(fields)) await writer.getByLabel(label, { exact: true }).fill(value);
      await writer.getByRole("button", { name: button }).click();
    }
    await writer.goto(site.origin(0));
    await submit("Register", { Name: "ada", Password: randomUUID() });
    await submit("Open or create", { Organisation: "acme", Project: "web" });
    await writer.waitForURL(/#acme\/web$/);
    await reader.goto(`${site.origin(2)}/#acme/web`);
    await submit("Add item", { Title: "Checkout fails" });
    await reader.getByRole("link", { name: "Checkout fails (open)" }).click();
    await reader.getByText(/^ada, \d+\. \p{L}+ \d{4}/u).waitFor();
    await reader.getByRole("button", { name: "Close" }).click();
    await writer.getByRole("link", { name: "Checkout fails (closed)" }).waitFor();
  });

  it("deploys the same bytes to staging and production with its CI script", async () => {
    await run("./ci.sh");
    const workloads = await cluster.ask("GET", "/v1/workloads");
    const digestOf = (name) => workloads.find((workload) => workload.name === name).component;
    for (const name of ["tracker", "tracker-project", "tracker-webhook"]) assert.ok(digestOf(name) && digestOf(name) === digestOf(`${name}@staging`), name);
  });
});
