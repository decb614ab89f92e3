// Debounced saves under random planned changes. SHARDLOOM_SEED sets the seed, and SHARDLOOM_RUNS the number of changes.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { resolve } from "node:path";
import { test } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { TestNode } from "../../packages/node.js";
import { PATIENT_DEPLOYS, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";
import { Endpoint } from "../endpoint.js";
import { ClassTypist, YjsTypist } from "../typists.js";

const SEED = Number(process.env.SHARDLOOM_SEED ?? 0);
const STEPS = Number(process.env.SHARDLOOM_RUNS ?? 5);
const NODES = [0, 1, 2];
/** The objects of each kind. */
const KEYS = ["a", "b", "c", "d"];
const PATIENT = { timeoutMs: 120_000, pollMs: 250 };

/** @type {(label: string) => number} */
const random = (label) => createHash("sha256").update(`${SEED} ${label}`).digest().readUInt32BE();

test(`acknowledged edits survive ${STEPS} planned changes, with seed ${SEED}`, async (context) => {
  const node = await TestNode.start(NODES.length, PATIENT_DEPLOYS);
  const { cluster } = node;
  const typists = [];
  context.after(async () => {
    await Promise.all(typists.map((typist) => typist.stop()));
    await node.stop();
  });
  const draft = await node.deploy("draft", "../../sdk/javascript/test/deployed/draft.ts");
  const party = new Deployment(cluster, resolve(import.meta.dirname, "../programs/party"));
  await party.deploy();
  // Restarts in quick succession are intended.
  await cluster.command("settings", "set", "flap_limit=0");

  const client = new Client(NODES.map((index) => cluster.url(index)));
  const endpoints = NODES.map((index) => new Endpoint(new URL(cluster.url(index)).host, party.endpoint.host));
  typists.push(...KEYS.flatMap((key) => [new ClassTypist(client, `class-${key}`), new YjsTypist(party, endpoints, `yjs-${key}`)]));
  for (const typist of typists) typist.start();

  /** @type {Record<string, (index: number, step: number) => Promise<unknown>>} */
  const changes = {
    async deploy(_, step) {
      await cluster.command("deploy", draft.path, "--config", `STEP=${step}`);
      await cluster.command("deploy", party.project, "--no-build", "--config", `STEP=${step}`);
    },
    async drain(index) {
      await cluster.command("node", "drain", `node-${index + 1}`, "--yes");
      await cluster.command("node", "add", `node-${index + 1}`);
    },
    async restart(index) {
      await cluster.kill(index, "SIGTERM");
      cluster.begin(index);
    },
    async fence(index) {
      const target = ["--cluster", "draft", party.workload][index];
      await cluster.command("fence", target);
      await cluster.command("unfence", target);
    },
    reject: () => Promise.all(typists.map((typist) => typist.reject())),
  };

  const kinds = Object.keys(changes);
  for (let step = 0; step < STEPS; step++) {
    const counts = typists.map(({ acknowledged }) => acknowledged.length);
    await until("new edits of every object", () => typists.every(({ acknowledged }, index) => acknowledged.length > counts[index] + 1), PATIENT);
    // Each round has every kind once, in a random order.
    const round = Math.floor(step / kinds.length);
    const kind = kinds.toSorted((one, other) => random(`${round} ${one}`) - random(`${round} ${other}`))[step % kinds.length];
    const index = random(`node ${step}`) % NODES.length;
    await changes[kind](index, step);
    await until("three healthy nodes", () => cluster.healthy(NODES.length), PATIENT);
    context.diagnostic(`${kind} ${index}: ${typists.map(({ acknowledged }) => acknowledged.at(-1)).join(" ")}`);
  }

  await Promise.all(typists.map((typist) => typist.stop()));
  const unsaved = async () => (await Promise.all(typists.map(async (typist) => (await typist.unsaved()).map((word) => `${typist.key} ${word}`)))).flat();
  // The assertion below names the words.
  await until("the last saves", async () => (await unsaved()).length === 0, { pollMs: 1000 }).catch(() => cluster.tell());
  assert.deepEqual(await unsaved(), []);
  context.diagnostic(`${typists.flatMap(({ acknowledged }) => acknowledged).length} acknowledged edits were saved`);
});
