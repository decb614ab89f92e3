// Wildcard grants on a real node, in network namespaces that have no route out. Needs iproute2 and util-linux.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const SCENARIO = fileURLToPath(new URL("public-hosts/scenario.js", import.meta.url));
/** The scenario is the first process of its PID namespace, so that no server outlives it. */
const NAMESPACES = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", ...(process.getuid() === 0 ? [] : ["--map-root-user"])];
const skip = spawnSync("unshare", [...NAMESPACES, "ip", "link", "add", "type", "veth"]).status !== 0 && "cannot create network namespaces";

test("wildcard grants reach public hosts, and no spelling of any other", { skip }, () => {
  // With this variable, a nested test runner would report to the outer one instead of failing.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { status, stdout, stderr } = spawnSync("unshare", [...NAMESPACES, process.execPath, SCENARIO], { encoding: "utf8", env });
  assert.equal(status, 0, stdout + stderr);
});
