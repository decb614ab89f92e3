// The files of a Wrangler project, which workerd alone does not have.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { after, before, describe, it } from "node:test";
import { gunzipSync } from "node:zlib";

import { skip, start } from "../../page/browser.js";
import { Nodes } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const SCRIPT_PATH = "/assets/index-Dk3x9Qab.js";
const SCRIPT = 'document.title = "Loaded";\n'.repeat(20_000);
const DATA = randomBytes(3_000_000);
const GZIP = { "accept-encoding": "gzip, br" };

/** Runs in the browser. Returns the bytes of a video of two seconds. */
async function recordVideo() {
  const canvas = globalThis.document.createElement("canvas");
  const recorder = new globalThis.MediaRecorder(canvas.captureStream(), { mimeType: "video/webm" });
  const recorded = new Promise((resolve) => (recorder.ondataavailable = resolve));
  recorder.start();
  for (let frame = 0; frame < 20; frame++) {
    canvas.getContext("2d").fillRect(frame * 10, 0, 5, 100);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  recorder.stop();
  return [...new Uint8Array(await (await recorded).data.arrayBuffer())];
}

/** Runs in the browser. Returns the position after a seek, which is 0 if the server has no ranges. */
async function seek(video, source) {
  const event = (name) => new Promise((resolve, reject) => Object.assign(video, { [`on${name}`]: resolve, onerror: reject }));
  video.src = source;
  await event("loadedmetadata");
  video.currentTime = 0.5;
  await event("seeked");
  return video.currentTime;
}

describe("the files of a Wrangler project", () => {
  const project = mkdtempSync(join(tmpdir(), "shardloom-files-"));
  let cluster, deployment, endpoint;
  function write(path, contents) {
    mkdirSync(dirname(join(project, "public", path)), { recursive: true });
    writeFileSync(join(project, "public", path), contents);
  }
  before(async () => {
    cpSync(resolve(import.meta.dirname, "../programs/files"), project, { recursive: true });
    write(SCRIPT_PATH, SCRIPT);
    write("/private/data.bin", DATA);
    cluster = await Nodes.start(1);
    deployment = new Deployment(cluster, project);
    await deployment.deploy();
    ({ endpoint } = deployment);
  });
  after(async () => {
    await cluster?.end();
    rmSync(project, { recursive: true });
  });
  const get = (path, headers) => endpoint.request(path, { headers });

  it("follow _headers and _redirects, which stay private", async () => {
    const { status, headers } = await get("/old/a?b");
    assert.deepEqual([status, headers.location, headers["x-frame-options"]], [301, "/a?b", "DENY"]);
    for (const path of ["/_headers", "/worker/relay/_redirects"]) {
      const { text, headers } = await get(path);
      assert.match(text, /<video/);
      assert.deepEqual([headers["strict-transport-security"], headers["shardloom-forward"]], ["max-age=30", undefined]);
    }
  });

  it("can be guarded by the Worker", async () => {
    const refusal = await get("/private/data.bin");
    assert.deepEqual([refusal.status, refusal.headers["strict-transport-security"]], [401, "max-age=60"]);
    assert.equal((await get("/%70rivate/data.bin")).headers.location, "/private/data.bin");
    const read = (headers, method) => endpoint.request("/private/data.bin", { method, headers: { cookie: "a=1", ...headers } });
    const whole = await read();
    assert.ok(whole.bytes.equals(DATA));
    for (const { headers } of [whole, await read({}, "HEAD")]) assert.equal(headers["content-length"], `${DATA.length}`);
    const part = await read({ range: "bytes=-5" });
    assert.deepEqual([part.status, part.bytes], [206, DATA.subarray(-5)]);
    assert.equal((await read({ "if-none-match": whole.headers.etag })).status, 304);
    assert.equal((await read({}, "POST")).status, 405);
  });

  it("are compressed, unless the Worker edits them", async () => {
    const [direct, relayed, edited] = await Promise.all(["", "/worker/relay", "/worker/edit"].map((prefix) => get(prefix + SCRIPT_PATH, GZIP)));
    for (const { headers, bytes } of [direct, relayed]) {
      assert.deepEqual([headers["content-encoding"], headers.etag], ["gzip", direct.headers.etag]);
      assert.ok(gunzipSync(bytes).toString() === SCRIPT);
    }
    assert.deepEqual([direct, relayed].map(({ headers }) => headers["cache-control"]), ["max-age=31536000, immutable", "no-cache"]);
    assert.deepEqual(relayed.headers["set-cookie"], ["visit=1"]);
    assert.ok(edited.text === SCRIPT.toUpperCase());
    assert.ok((await get(`/worker/relay${SCRIPT_PATH}`)).text === SCRIPT);
  });

  it("reach the Worker through redirects", async () => {
    assert.match((await get("/worker/edit/old/index.html")).text, /<VIDEO/);
  });

  it("let Chromium seek in a video, and revalidate only the page", { skip }, async (t) => {
    const browser = await start({ args: [`--host-resolver-rules=MAP files.localhost ${endpoint.address}`] });
    t.after(() => browser.close());
    const page = await browser.newPage();
    write("/clip.webm", Buffer.from(await page.evaluate(recordVideo)));
    await deployment.deploy();

    const transfers = () => ["navigation", "resource"].flatMap((type) => performance.getEntriesByType(type).map((entry) => entry.transferSize));
    await page.goto("http://files.localhost/rooms/1");
    await page.goto("about:blank");
    await page.goto("http://files.localhost/rooms/1");
    assert.equal(await page.title(), "Loaded");
    // The standard reports 300 bytes for a revalidation, and none for a cache hit.
    assert.deepEqual(await page.evaluate(transfers), [300, 0]);
    assert.equal(await page.$eval("video", seek, "/clip.webm"), 0.5);
  });
});
