// `shardloom dev --watch` on a Wrangler project.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";

import { until } from "../../page/nodes.js";
import { Endpoint } from "../endpoint.js";

const CONFIG = {
  name: "local",
  main: "built.js",
  compatibility_date: "2026-01-01",
  build: { command: "cp source.js built.js && echo run >> runs.txt" },
  env: { staging: { vars: { KEY: "public" } } },
};
const FILES = {
  "wrangler.json": JSON.stringify(CONFIG),
  "source.js": "export default { fetch: (_, env) => Response.json({ ...env }) };",
  ".dev.vars": "KEY=secret\nOTHER=1\nEMPTY=\n",
};

async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return port;
}

test("dev follows the secrets in .dev.vars, and ignores the output of a custom build", async (t) => {
  const project = mkdtempSync(join(tmpdir(), "shardloom-dev-"));
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(project, name), text);
  const port = await freePort();
  const flags = ["--nodes", "1", "--shards", "4", "--http-port", `${port}`, "--watch", project, "--env", "staging"];
  const env = { ...process.env, XDG_CONFIG_HOME: join(project, ".config") };
  const dev = spawn(process.env.SHARDLOOM_BIN, ["dev", ...flags], { env, stdio: ["ignore", "ignore", "inherit"] });
  const exit = once(dev, "exit");
  t.after(async () => {
    dev.kill();
    await exit;
    rmSync(project, { recursive: true });
  });
  const endpoint = new Endpoint(`127.0.0.1:${port}`, "local-staging.localhost");
  const untilVariables = (expected) =>
    until(JSON.stringify(expected), async () => isDeepStrictEqual(await endpoint.json("/").catch(String), expected), { timeoutMs: 180_000 });

  await untilVariables({ KEY: "secret", OTHER: "1", EMPTY: "" });
  writeFileSync(join(project, ".dev.vars"), "OTHER=2\n");
  await untilVariables({ KEY: "public", OTHER: "2" });
  assert.equal(readFileSync(join(project, "runs.txt"), "utf8"), "run\nrun\n");
});
