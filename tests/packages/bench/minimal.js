// Measures the size, build time, deploy time and warm call of a minimal TypeScript handler.
//
//     node bench/minimal.js [SDK_DIRECTORY...]
//
// Each directory is the `sdk/javascript` of a checkout. The SDKs take turns, so that they share any noise.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { Agent, request } from "node:http";
import { join, resolve } from "node:path";

import { SDK, TestNode } from "../node.js";

/** Each round has a new node, which has not compiled the components yet. */
const ROUNDS = 3;
const BATCHES = 10;
const BATCH_CALLS = 300;
const BODY = "x".repeat(100);

const agent = new Agent({ keepAlive: true, maxSockets: 1 });
const median = (values) => values.toSorted((one, other) => one - other)[values.length >> 1];

async function timed(times, action) {
  const start = performance.now();
  const result = await action();
  times.push(performance.now() - start);
  return result;
}

const echo = (url) =>
  new Promise((done, fail) => {
    const onResponse = (response) => (response.statusCode === 200 ? response.resume().on("end", done) : fail(new Error(`status ${response.statusCode}`)));
    request(url, { method: "POST", agent }, onResponse).on("error", fail).end(BODY);
  });

const directories = process.argv.length > 2 ? process.argv.slice(2).map((path) => resolve(process.env.INIT_CWD ?? ".", path)) : [SDK];
const subjects = directories.map((sdk, index) => ({ sdk, name: `minimal-${index}`, bytes: 0, builds: [], deploys: [], calls: [] }));
for (const { sdk } of subjects) {
  if (!existsSync(join(sdk, "node_modules"))) execFileSync("npm", ["ci", "--no-audit", "--no-fund", "--silent"], { cwd: sdk });
}

for (let round = 0; round < ROUNDS; round++) {
  const node = await TestNode.start();
  try {
    for (const subject of round % 2 === 0 ? subjects : subjects.toReversed()) {
      const { path, bytes } = await timed(subject.builds, () => node.build(subject.name, "handlers/minimal.ts", subject.sdk));
      subject.bytes = bytes;
      await timed(subject.deploys, () => node.cluster.command("deploy", path));
    }
    // The first batch is a warm-up.
    for (let batch = 0; batch <= BATCHES; batch++) {
      for (const { name, calls } of subjects) {
        const url = node.url(`/v1/call/${name}/key?method=echo`);
        for (let call = 0; call < BATCH_CALLS; call++) await timed(batch === 0 ? [] : calls, () => echo(url));
      }
    }
  } finally {
    await node.stop();
  }
}
agent.destroy();

const rows = subjects.map(({ bytes, builds, deploys, calls }) => [bytes, median(builds) / 1000, median(deploys) / 1000, median(calls)]);
const COLUMNS = [["size", "bytes", 0], ["build", "s", 2], ["deploy", "s", 2], ["warm call", "ms", 3]];
for (const [index, row] of rows.entries()) {
  console.log(subjects[index].sdk);
  for (const [column, [label, unit, digits]] of COLUMNS.entries()) {
    const change = index === 0 ? "" : ` (${((row[column] / rows[0][column]) * 100).toFixed(1)}% of the first)`;
    console.log(`  ${label}: ${row[column].toFixed(digits)} ${unit}${change}`);
  }
}
