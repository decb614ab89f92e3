// The results that `handler.js` must give.

import { execFileSync } from "node:child_process";

const script = `
  import { cases } from ${JSON.stringify(new URL("cases.js", import.meta.url))};
  const results = {};
  for (const [name, run] of Object.entries(cases)) results[name] = await run();
  console.log(JSON.stringify(results));
`;

/** The result of each case in a Node.js process that has not loaded the SDK. */
export const inNode = JSON.parse(execFileSync(process.execPath, ["--no-deprecation", "--input-type=module", "--eval", script], { encoding: "utf8" }));

export const differences = [
  "readFileSync from node:fs is not supported in a Shardloom component",
  "Socket from node:net is not supported in a Shardloom component",
  "execSync from node:child_process is not supported in a Shardloom component",
  "a key in PEM format cannot be a secret key",
  "wasi",
  "undefined",
];
