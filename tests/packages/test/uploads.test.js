// A gateway streams files to and from SeaweedFS with aws4fetch. SHARDLOOM_MEGABYTES sets the size of a file, and
// SHARDLOOM_RATE limits the client to so many MB/s.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { PATIENT_DEPLOYS } from "../../page/nodes.js";
import { TestNode } from "../node.js";
import { startBucket } from "../seaweedfs.js";
import { transfer } from "../transfer.js";

/** More than an instance's memory. */
const MEGABYTES = Number(process.env.SHARDLOOM_MEGABYTES ?? 80);
const RATE = Number(process.env.SHARDLOOM_RATE ?? Infinity);
const GROWTH_MIB_MAX = 50;
/** Shorter than the defaults, so that a stall is soon detected. */
const [TIMEOUT_MS, IDLE_MS] = [2_000, 6_000];

describe("a gateway in front of a bucket", () => {
  let node, bucket, component;
  const url = (gateway, id) => node.url(`/w/${gateway}/api/files/${id}`);

  function deploy(name, bucketUrl, ...flags) {
    const config = { BUCKET_URL: bucketUrl, S3_REGION: "us-east-1", S3_ACCESS_KEY: bucket.accessKey, S3_SECRET_KEY: bucket.secretKey };
    flags.push(...Object.entries(config).map(([key, value]) => `--config=${key}=${value}`));
    return node.cluster.command("deploy", component.path, "--name", name, "--key-from", "none", "--grant", `http:${new URL(bucketUrl).host}`, ...flags);
  }

  /** Starts an upload of two halves, and sends the first. */
  function startUpload(gateway, id) {
    const half = randomBytes(1_000_000);
    const upload = request(url(gateway, id), { method: "PUT", agent: false, headers: { "content-length": 2 * half.length } });
    upload.write(half);
    return { upload, half, status: once(upload, "response").then(([response]) => response.resume().statusCode) };
  }

  before(async () => {
    node = await TestNode.start(1, [...PATIENT_DEPLOYS, "--set", `timings.body_idle_ms=${IDLE_MS}`]);
    bucket = await startBucket();
    component = await node.build("bucket", "handlers/bucket.ts");
    await deploy("plain", bucket.url);
    await deploy("reused", bucket.url, "--reuse");
    await deploy("hasty", bucket.url, `--timeout=${TIMEOUT_MS}ms`);
  });
  after(() => Promise.all([node?.stop(), bucket?.stop()]));

  for (const gateway of ["plain", "reused"]) {
    it(`streams a file both ways with bounded memory (${gateway})`, async (t) => {
      const result = await transfer(url(gateway, gateway), { pid: node.cluster.pid(0), megabytes: MEGABYTES, rate: RATE });
      t.diagnostic(JSON.stringify(result));
      assert.ok(result.growthMiB < GROWTH_MIB_MAX, `the node grew by ${result.growthMiB} MiB`);
    });
  }

  it("serves ranges", async () => {
    const file = randomBytes(12_000_000);
    assert.equal((await fetch(url("reused", "ranged"), { method: "PUT", body: file })).status, 201);
    for (const [first, last] of [[5, 9], [1_000_001, 11_500_000]]) {
      const response = await fetch(url("reused", "ranged"), { headers: { range: `bytes=${first}-${last}` } });
      const head = [response.status, response.headers.get("content-range"), response.headers.get("content-length")];
      assert.deepEqual(head, [206, `bytes ${first}-${last}/${file.length}`, `${last - first + 1}`]);
      assert.ok(file.subarray(first, last + 1).equals(Buffer.from(await response.arrayBuffer())));
    }
    assert.equal((await fetch(url("reused", "ranged"), { headers: { range: "bytes=12000000-" } })).status, 416);
    assert.equal((await fetch(url("reused", "ranged"), { method: "HEAD" })).headers.get("content-length"), `${file.length}`);
  });

  describe("with a short timeout", { concurrency: true }, () => {
    it("completes an upload that pauses", async () => {
      const { upload, half, status } = startUpload("hasty", "paused");
      await sleep(1.5 * TIMEOUT_MS);
      upload.end(half);
      assert.equal(await status, 201);
    });

    it("fails an upload that stalls, and stores nothing", async () => {
      const { upload, status } = startUpload("hasty", "stalled");
      assert.ok((await status) >= 400);
      upload.destroy();
      assert.equal((await fetch(url("plain", "stalled"))).status, 404);
    });

    it("waits for a slow bucket, but not for a stalled one", async (t) => {
      const lengths = [];
      const server = createServer(async ({ method, url: path, headers }, response) => {
        if (method === "PUT") return void lengths.push(headers["content-length"]);
        for (let part = 0; part < 8; part++, await sleep(TIMEOUT_MS / 5)) response.write("x");
        if (path === "/slow") response.end();
      });
      await once(server.listen(0, "127.0.0.1"), "listening");
      t.after(() => server.close().closeAllConnections());
      await deploy("mocked", `http://127.0.0.1:${server.address().port}`, `--timeout=${TIMEOUT_MS}ms`);
      const download = async (id) => (await fetch(url("mocked", id))).text();
      const { upload, half, status } = startUpload("mocked", "ignored");
      upload.on("error", () => {}).end(half);
      const [text, uploadStatus] = await Promise.all([download("slow"), status, assert.rejects(download("stalled"))]);
      assert.deepEqual([text, uploadStatus, lengths], ["xxxxxxxx", 504, ["2000000"]]);
    });
  });
});
