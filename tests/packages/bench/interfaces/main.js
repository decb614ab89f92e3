// Times common jobs through each interface on one node, beside a baseline, at a usual size and at ten times that size.
// The usual size is in parentheses in each name. Needs Linux, curl, tar, the sqlite3 shell, Python with componentize-py,
// and the guests and examples of a test build.
//
//     node bench/interfaces/main.js [PATTERN]

import { execFile, fork } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { PATIENT_DEPLOYS } from "../../../page/nodes.js";
import { TestNode } from "../../node.js";
import * as background from "./background.js";
import * as calls from "./calls.js";
import * as clients from "./clients.js";
import * as databases from "./databases.js";
import * as dev from "./dev.js";
import { WORKLOAD } from "./http.js";
import { measure } from "./meter.js";
import * as operator from "./operator.js";

/**
 * @typedef {object} Case
 * @property {string} name
 * @property {string} baseline
 * @property {(context: object) => Promise<{ ours(): unknown, theirs(): unknown, server?: number }>} prepare Returns the two jobs,
 * and the ID of the process that serves ours if that is not the node.
 */

const pattern = new RegExp(process.argv[2] ?? "", "i");
// A backup covers the whole cluster, so it comes before the other jobs have stored anything.
const cases = [operator, calls, background, clients, databases, dev].flatMap((area) => area.cases).filter(({ name }) => pattern.test(name));
const directory = mkdtempSync(join(tmpdir(), "shardloom-interfaces-"));
const node = await TestNode.start(1, PATIENT_DEPLOYS);
const plain = fork(join(import.meta.dirname, "plain-server.js"), [join(directory, "plain.db")]);
let runs = 0;

/** Returns the costs of a case's two jobs at one scale. */
async function measureCase({ prepare, baseline }, shared, scale) {
  await using cleanup = new AsyncDisposableStack();
  const key = `run${runs++}`;
  const path = (name) => join(directory, key, name);
  mkdirSync(path(""));
  cleanup.defer(() => rmSync(path(""), { recursive: true }));
  const jobs = await prepare({ ...shared, key, path, scale, cleanup });
  const ours = await measure(jobs.server ?? node.cluster.pid(0), jobs.ours);
  return { ours, theirs: await measure(baseline.startsWith("Node.js") ? plain.pid : node.cluster.pid(0), jobs.theirs) };
}

const printRow = (cells) => console.log(`| ${cells.join(" | ")} |`);
const ratio = (one, other) => (other === 0 ? "" : (one / other).toFixed(1));

try {
  const [plainOrigin] = await once(plain, "message");
  const cli = (...words) => node.cluster.command(...words);
  const component = (await node.deploy(WORKLOAD, "handlers/interfaces.ts", "--callers", "open", "--grant", "call:shapes")).path;
  await cli("deploy", component, "--name", "recorded", "--history", "1h");
  await node.deploy("shapes", "handlers/interfaces-workflow.ts", "--callers", "open", "--grant", `call:${WORKLOAD}`);
  const run = (program, ...words) => promisify(execFile)(program, words);
  const shared = { node, origin: node.url(""), token: node.cluster.token, plainOrigin, component, cli, run };

  const columns = ["Job", "CPU ms", "At 10×", "Growth", "MiB", "At 10×", "Elapsed ms at 10×", "Baseline", "Its CPU ms at 10×", "Ratio"];
  printRow(columns);
  printRow(columns.map(() => "---"));
  for (const one of cases) {
    // The first run warms up the clients, the node and the baseline.
    await measureCase(one, shared, 1);
    const [{ ours: small }, { ours, theirs }] = [await measureCase(one, shared, 1), await measureCase(one, shared, 10)];
    const whole = [small.memory, ours.memory, ours.elapsed].map(Math.round);
    printRow([one.name, small.cpu, ours.cpu, ratio(ours.cpu, small.cpu), ...whole, one.baseline, theirs.cpu, ratio(ours.cpu, theirs.cpu)]);
  }
} finally {
  plain.kill();
  await node.stop();
  rmSync(directory, { recursive: true });
}
