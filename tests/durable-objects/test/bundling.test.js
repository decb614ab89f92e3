// The parts of Wrangler's build that a program can observe.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { describe, it } from "node:test";

import { Comparison } from "../comparison.js";
import { Endpoint } from "../endpoint.js";

const CONFIG = { name: "built", main: "source.js", compatibility_date: "2026-01-01", build: { command: "cp -R output/. ." }, env: { staging: {} } };
const GENERATED = { ...CONFIG, name: "built-staging", targetEnvironment: "staging", env: undefined, main: "index.js", no_bundle: true, assets: { directory: "../client" } };
/** A project whose custom build writes the same files as Cloudflare's Vite plugin. */
const FILES = {
  "wrangler.json": JSON.stringify(CONFIG),
  ".env": "CLOUDFLARE_ENV=staging",
  "output/.wrangler/deploy/config.json": JSON.stringify({ configPath: "../../dist/worker/wrangler.json" }),
  "output/dist/worker/wrangler.json": JSON.stringify(GENERATED),
  "output/dist/worker/index.js": 'export default { fetch: async () => new Response((await import("./chunk.js")).text) };',
  "output/dist/worker/chunk.js": 'export const text = "Worker";',
  "output/dist/client/.assetsignore": "secret.txt",
  "output/dist/client/public.txt": "public",
  "output/dist/client/secret.txt": "secret",
};

describe("a Wrangler build", () => {
  const comparison = new Comparison("bundling");

  it("keeps the names of classes and functions", () => comparison.check((endpoint) => endpoint.json("/names")));

  it("lets Hono find its variables", async () => {
    assert.deepEqual(await comparison.check((endpoint) => endpoint.json("/env")), { runtime: "workerd", greeting: "hello" });
  });

  it("deploys an environment from generated files, without the ignored assets", async (t) => {
    const project = mkdtempSync(join(tmpdir(), "shardloom-built-"));
    t.after(() => rmSync(project, { recursive: true }));
    for (const [name, text] of Object.entries(FILES)) {
      mkdirSync(dirname(join(project, name)), { recursive: true });
      writeFileSync(join(project, name), text);
    }
    await assert.rejects(comparison.cluster.command("sdk", "update", project), /a Wrangler project has no SDK to update/);
    await comparison.cluster.command("deploy", project);
    const endpoint = new Endpoint(comparison.deployment.endpoint.address, "built-staging.localhost");
    const responses = await Promise.all(["/public.txt", "/secret.txt"].map((path) => endpoint.request(path)));
    assert.deepEqual(responses.map(({ text }) => text), ["public", "Worker"]);
  });
});
