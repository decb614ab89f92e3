// Measures calls through gateways next to direct calls, and files next to nginx. Needs Linux, wrk and nginx.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { BINARY, guest, PATIENT_DEPLOYS, until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

const NODES = [0, 1, 2];
const ROUNDS = 5;
const LOAD = ["--threads=1", "--connections=32", "--duration=2s"];
const FILE_BYTES = 10_240;
const CALL_SCRIPT = 'request = function() return wrk.format("POST", wrk.path .. math.random(1000) .. "?method=add", nil, "[]") end';

const run = promisify(execFile);
const median = (values) => Math.round(values.toSorted((one, other) => one - other)[values.length >> 1]);
const directory = mkdtempSync(join(tmpdir(), "shardloom-bench-"));
const node = await TestNode.start(NODES.length, PATIENT_DEPLOYS);
const cpuSeconds = () => NODES.reduce((sum, index) => sum + node.cpuSeconds(index), 0);

async function deployCalls() {
  const flags = ["--key-from=none", "--reuse", "--grant=invoke:target"];
  await node.deploy("target", "handlers/gateway-target.ts");
  await node.deploy("hono", "handlers/gateway-relay.ts", ...flags);
  await node.cluster.command("deploy", guest("gateway"), "--name=rust", ...flags);
  writeFileSync(join(directory, "call.lua"), CALL_SCRIPT);
  const prefixes = { "direct call": "", "Rust gateway": "/w/rust", "Hono gateway": "/w/hono" };
  return Object.entries(prefixes).map(([name, prefix]) => ({ name, load: ["--script=call.lua", node.url(`${prefix}/v1/call/target/`)] }));
}

/** Adds files to one project, and deploys it under a new name. */
async function deploySite(files) {
  const project = join(directory, "site");
  mkdirSync(join(project, "public"), { recursive: true });
  for (let index = 0; index < files; index++) writeFileSync(join(project, `public/${index}.txt`), "x".repeat(index === 0 ? FILE_BYTES : 2000));
  writeFileSync(join(project, "handler.js"), "export default { fetch: () => new Response(null, { status: 404 }) };");
  writeFileSync(join(project, "shardloom.toml"), `name = "site-${files}"\nlanguage = "javascript"\ndeploy.key_from = "none"\ngateway.assets = "public"`);
  await node.cluster.command("deploy", project);
  return { name: `one of ${files} files`, load: [node.url(`/w/site-${files}/0.txt`)] };
}

function startNginx(url) {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path temp;`);
  const config = `
    daemon off; worker_processes auto; pid nginx.pid;
    events {}
    http {
      access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000; ${paths.join(" ")}
      server { listen ${new URL(url).host}; root site/public; }
    }`;
  writeFileSync(join(directory, "nginx.conf"), config);
  // Under root, the workers run as another user.
  chmodSync(directory, 0o755);
  return spawn("nginx", ["-e", "stderr", "-p", directory, "-c", "nginx.conf"], { stdio: "inherit" });
}

async function measure({ load }) {
  const before = cpuSeconds();
  const { stdout } = await run("wrk", [...LOAD, ...load], { cwd: directory });
  assert.doesNotMatch(stdout, /Non-2xx/);
  const requests = Number(/(\d+) requests in/.exec(stdout)[1]);
  return { rate: Number(/Requests\/sec: +([\d.]+)/.exec(stdout)[1]), cpuMicros: ((cpuSeconds() - before) * 1e6) / requests };
}

let nginx;
try {
  await run("nginx", ["-v"]);
  await run(BINARY, ["new", "site", "--lang", "js"], { cwd: directory });
  const nginxUrl = node.cluster.url(NODES.length, "/0.txt");
  const targets = [...(await deployCalls()), await deploySite(50), await deploySite(5000), { name: "nginx", load: [nginxUrl] }];
  nginx = startNginx(nginxUrl);
  await until("nginx", async () => (await fetch(nginxUrl)).ok);

  const samples = new Map(targets.map((target) => [target, []]));
  for (let round = 0; round < ROUNDS; round++) {
    for (const target of targets) samples.get(target).push(await measure(target));
  }
  for (const [{ name }, rounds] of samples) {
    console.log(`${name}: ${median(rounds.map(({ rate }) => rate))} requests/s, ${median(rounds.map(({ cpuMicros }) => cpuMicros))} µs of the nodes' CPU each`);
  }
} finally {
  nginx?.kill();
  await node.stop();
  rmSync(directory, { recursive: true });
}
