// Runs a case of `cases.js`, or reports how a component differs from Node.js.

import { execSync } from "node:child_process";
import { createSecretKey } from "node:crypto";
import { readFileSync } from "node:fs";
import net from "node:net";

import { json, methods } from "@shardloom/guest";

import { cases } from "./cases.js";
import { certificate } from "./keys.js";

function message(action) {
  try {
    return action();
  } catch (error) {
    return error.message;
  }
}

export const handler = methods({
  run: async (request) => json(await cases[request.json()]()),
  differences: () => {
    const failures = [() => readFileSync(""), () => new net.Socket(), () => execSync(""), () => createSecretKey(certificate)];
    return json([...failures.map(message), process.platform, typeof process.versions.node]);
  },
});
