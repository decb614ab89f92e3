// A class on three nodes, with the real Drizzle and the migrations of drizzle-kit.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { migrationsIn } from "../sections.js";
import { TestNode } from "../node.js";

const SOURCE = "handlers/drizzle";
const NODES = [0, 1, 2];
/** Enough projects that some are on the canary's half of the shards, and some are not. */
const PROJECTS = Array.from({ length: 16 }, (_, index) => `project-${index}`);
const WRITERS = 4;
/** The issues to open before the owner is killed, and again after it. */
const ISSUES_PER_PHASE = 30;

const ids = (issues) => issues.map(({ id }) => id);

describe("a class with Drizzle", { timeout: 900_000 }, () => {
  let node, cluster, client, component;
  const project = (key) => client.object("tracker", key);
  const deploy = (...flags) => cluster.command("deploy", component.path, ...flags);

  before(async () => {
    node = await TestNode.start(3);
    ({ cluster } = node);
    client = new Client(NODES.map((index) => cluster.url(index)), { triesMax: 100 });
    component = await node.build("tracker", `${SOURCE}/tracker.ts`);
    const first = await node.build("first-version", `${SOURCE}/first-version.ts`);
    await cluster.command("deploy", first.path, "--name", "tracker");
  });
  after(() => node?.stop());

  it("declares the migrations of drizzle-kit", () => {
    const read = (path) => readFileSync(new URL(`../${SOURCE}/drizzle/${path}`, import.meta.url), "utf8");
    const { entries } = JSON.parse(read("meta/_journal.json"));
    assert.deepEqual(migrationsIn(component.path), entries.map(({ tag }) => ({ name: tag, script: read(`${tag}.sql`) })));
  });

  it("keeps all rows through a canary that rebuilds a table, and through its rollback", async () => {
    const issues = [];
    for (const key of PROJECTS) {
      await project(key).open(`Checkout of ${key} fails`, "", ["bug"]);
      await project(key).comment(1, "ada", "Confirmed");
      issues.push(await project(key).get(1));
    }
    const openInAll = (title) => Promise.all(PROJECTS.map((key) => project(key).open(title)));

    await deploy("--canary", "50");
    await openInAll("Checkout is slow");
    // The first version has no search index.
    const searches = await Promise.allSettled(PROJECTS.map((key) => project(key).search("checkout")));
    assert.deepEqual([...new Set(searches.map(({ status }) => status))].sort(), ["fulfilled", "rejected"]);

    await cluster.command("rollback", "tracker", "--yes");
    await openInAll("Checkout has a typo");

    await deploy();
    for (const [index, key] of PROJECTS.entries()) {
      assert.deepEqual(await project(key).get(1), issues[index]);
      assert.deepEqual(ids(await project(key).search("checkout")).sort(), [1, 2, 3]);
    }
  });

  it("stores each acknowledged issue exactly once, although the owner is killed", async () => {
    await deploy();
    const busy = project("busy");
    /** @type {Map<number, string>} */
    const acknowledged = new Map();
    let [started, isDone] = [0, false];
    async function write() {
      while (!isDone) {
        const title = `Issue number${started++}`;
        const id = await busy.open(title, "", ["load"]);
        assert.ok(!acknowledged.has(id), `two issues got the ID ${id}`);
        acknowledged.set(id, title);
      }
    }
    async function killOwner() {
      await until("issues on the first owner", () => acknowledged.size >= ISSUES_PER_PHASE);
      const owner = await until("the owner", async () => {
        const { headers } = await fetch(cluster.url(0, "/v1/call/tracker/busy?method=newest"));
        const index = NODES.find((one) => new URL(cluster.url(one)).host === headers.get("shardloom-node-http"));
        return index !== undefined && { index };
      });
      await cluster.kill(owner.index);
      const count = acknowledged.size;
      await until("issues on the next owner", () => acknowledged.size >= count + ISSUES_PER_PHASE);
    }
    await Promise.all([killOwner().finally(() => (isDone = true)), ...Array.from({ length: WRITERS }, write)]);

    const stored = [];
    for (let page; (page = await busy.newest(stored.at(-1)?.id)).length > 0; ) stored.push(...page);
    assert.deepEqual(new Map(stored.map(({ id, title }) => [id, title])), acknowledged);
    assert.deepEqual(await busy.labelled("load"), stored.slice(0, 20));
    for (const issue of [stored[0], stored.at(-1)]) assert.deepEqual(await busy.search(issue.title), [issue]);
  });
});
