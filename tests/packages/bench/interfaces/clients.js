// The client libraries and `shardloom call`, each beside its language's plain HTTP client.

import { join } from "node:path";

import { Client } from "../../../../sdk/client-javascript/client.js";
import { guest } from "../../../page/nodes.js";
import { repeat, repeatConcurrently, send, urlOf, WORKLOAD } from "./http.js";

const RUST_EXAMPLE = join(import.meta.dirname, "../../../../target/debug/examples/count");

/** @type {import("./main.js").Case[]} */
export const cases = [
  {
    name: "JavaScript client: calls (500)",
    baseline: "fetch",
    async prepare({ origin, key, scale }) {
      const stub = new Client([origin]).object(WORKLOAD, key);
      const plain = async () => (await fetch(urlOf(origin, key, "get"), { method: "POST", body: "[]" })).json();
      return { ours: () => repeat(500 * scale, () => stub.get()), theirs: () => repeat(500 * scale, plain) };
    },
  },
  {
    name: "Python client: calls (500)",
    baseline: "http.client",
    async prepare({ origin, key, scale, run }) {
      const job = (kind) => () => run("python3", join(import.meta.dirname, "client.py"), kind, origin, WORKLOAD, key, `${500 * scale}`);
      return { ours: job("stub"), theirs: job("plain") };
    },
  },
  {
    name: "Rust client: idempotent calls, 16 at a time (1,600)",
    baseline: "node:http",
    async prepare({ origin, key, scale, run, cli }) {
      await cli("deploy", guest("word-count"), "--name", key, "--callers", "open");
      const plain = (index) => send(`${origin}/v1/call/${key}/${index % 800}`, { method: "POST", headers: { "idempotency-key": `${index}` } });
      return {
        ours: () => run("env", `SHARDLOOM_SERVER=${origin}`, RUST_EXAMPLE, key, `${1600 * scale}`),
        theirs: () => repeatConcurrently(1600 * scale, plain),
      };
    },
  },
  {
    name: "CLI: call (10 times)",
    baseline: "curl",
    prepare: async ({ origin, key, scale, run, cli }) => ({
      ours: () => repeat(10 * scale, () => cli("call", WORKLOAD, key, "get")),
      theirs: () => repeat(10 * scale, () => run("curl", "--fail", "--noproxy", "*", urlOf(origin, key, "get"))),
    }),
  },
];
