// Runs SeaweedFS as an S3 server, on 127.0.0.1 only and without telemetry.

import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

import { until } from "../page/nodes.js";

/** The Rust harness installs the same version in the same place. */
const PACKAGE = "seaweedfs=4.18";
const PREFIX = resolve(import.meta.dirname, "../../target/tools/seaweedfs");
/** Each listens on an HTTP port and a gRPC port. */
const COMPONENTS = ["s3", "filer", "master", "volume"];
const [ACCESS_KEY, SECRET_KEY] = ["test-key", "test-secret"];
/** The time allowed for the server to start on a loaded machine. */
const READY_TIMEOUT_MS = 120_000;

/** Starts a server with one empty bucket. Returns the bucket's URL, its credentials, and a function that stops it. */
export async function startBucket() {
  const program = install();
  const directory = mkdtempSync(join(tmpdir(), "shardloom-s3-"));
  const identity = { name: "test", credentials: [{ accessKey: ACCESS_KEY, secretKey: SECRET_KEY }], actions: ["Admin"] };
  writeFileSync(join(directory, "s3.json"), JSON.stringify({ identities: [identity] }));
  const ports = await freePorts(2 * COMPONENTS.length);
  const flags = [
    ...["-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none"],
    ...["-volume.minFreeSpace=0", "-volume.max=100", "-filer.localSocket=filer.sock"],
    ...["-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0", "-s3.iam=false"],
    ...COMPONENTS.flatMap((name, index) => [`-${name}.port=${ports[2 * index]}`, `-${name}.port.grpc=${ports[2 * index + 1]}`]),
  ];
  // A new server can take 15 s to create a bucket's volumes, and stalls large uploads until it has all of them.
  const env = { HOME: directory, PATH: process.env.PATH, WEED_MASTER_VOLUME_GROWTH_COPY_1: "1" };
  const server = spawn(program, ["server", ...flags], { cwd: directory, env, stdio: "ignore" });
  const exit = once(server, "exit");
  async function stop() {
    server.kill("SIGKILL");
    await exit;
    rmSync(directory, { recursive: true, force: true });
    // SeaweedFS has no option for the location of these sockets.
    COMPONENTS.forEach((name, index) => rmSync(`/tmp/seaweedfs-${name}-grpc-${ports[2 * index + 1]}.sock`, { force: true }));
  }
  const [s3, filer, master] = COMPONENTS.map((_, index) => `http://127.0.0.1:${ports[2 * index]}`);
  const createBucket = async () => (await fetch(`${s3}/status`)).ok && (await fetch(`${filer}/buckets/files/`, { method: "POST" })).ok;
  const hasVolume = async () => (await (await fetch(`${master}/dir/assign?collection=files`)).text()).includes('"fid"');
  try {
    for (const step of [createBucket, hasVolume]) await until("SeaweedFS", step, { timeoutMs: READY_TIMEOUT_MS, pollMs: 250 });
  } catch (error) {
    await stop();
    throw error;
  }
  return { url: `${s3}/files`, accessKey: ACCESS_KEY, secretKey: SECRET_KEY, stop };
}

/** Returns the `weed` program. If it is not on `PATH`, installs it from conda-forge. */
function install() {
  if (spawnSync("weed", ["version"]).status === 0) return "weed";
  const program = join(PREFIX, "bin/weed");
  if (!existsSync(program)) execFileSync("micromamba", ["create", "--yes", "--quiet", "--prefix", PREFIX, "--channel", "conda-forge", PACKAGE]);
  return program;
}

/** @param {number} count */
async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => /** @type {import("node:net").AddressInfo} */ (server.address()).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}
