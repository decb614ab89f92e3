// The Kysely sample of the SQL guide, on a node and in the test host.

import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { BINARY, until } from "../../page/nodes.js";
import { SDK, TestNode } from "../node.js";
import { migrationsIn } from "../sections.js";

process.env.SHARDLOOM_BIN = BINARY;
await import("../../../sdk/javascript/testing/register.js");
const { world } = await import("../../../sdk/javascript/testing/world.js");

const [, SAMPLE] = /## Kysely\n[^]*?```js\n([^]*?)```/.exec(readFileSync(join(SDK, "../../docs/guides/sql.md"), "utf8"));
const HANDLER = `
  import { call, query } from "@shardloom/guest";
  import Todos from "./todos.ts";

  const asyncSchema = { "~standard": { version: 1, validate: async (value) => ({ value }) } };

  export default class Probe extends Todos {
    @call addAll(titles) {
      const insert = async (transaction) => {
        for (const title of titles) await transaction.insertInto("todos").values({ title }).execute();
      };
      return this.db.transaction().execute(insert).then(() => true, () => false);
    }
    @call listOf(key) {
      return this.query(key).list();
    }
    @query({ events: "*" }, asyncSchema) async first(count) {
      return (await this.list()).slice(0, count);
    }
    @query async writes() {
      await this.add("lost");
    }
    @query async sleeps() {
      await this.list();
      await new Promise((resolve) => setTimeout(resolve, 60_000));
    }
    @query async fetches(url) {
      await fetch(url);
    }
  }`;
const ROWS = [{ id: 1, title: "tea" }, { id: 2, title: "milk" }];

describe("Kysely", { timeout: 300_000 }, () => {
  const project = mkdtempSync(join(tmpdir(), "shardloom-kysely-"));
  let node, component, Probe;
  const remote = (key) => new Client(node.url("")).object("todos", key);
  const local = (key) => world.object(Probe, key);

  before(async () => {
    symlinkSync(join(import.meta.dirname, "../node_modules"), join(project, "node_modules"));
    writeFileSync(join(project, "todos.ts"), SAMPLE);
    writeFileSync(join(project, "handler.ts"), HANDLER);
    node = await TestNode.start();
    component = await node.deploy("todos", join(project, "handler.ts"), "--grant", `http:${new URL(node.url("")).host}`);
    Probe = (await import(join(project, "handler.ts"))).default;
  });
  after(async () => {
    await node?.stop();
    rmSync(project, { recursive: true });
  });

  for (const [host, object] of [["a node", remote], ["the test host", local]]) {
    it(`runs in calls and queries on ${host}`, async () => {
      const todos = object("ada");
      assert.deepEqual(await todos.list(), []);
      assert.deepEqual(await todos.add("tea"), ROWS[0]);
      assert.deepEqual([await todos.addAll(["lost", null]), await todos.addAll(["milk"])], [false, true]);
      await assert.rejects(todos.writes());
      assert.deepEqual(await Promise.all([todos.list(), todos.first(1), object("bob").list()]), [ROWS, [ROWS[0]], []]);
      assert.deepEqual(await object("bob").listOf("ada"), ROWS);
    });
  }

  it("serves a subscription from an async query", async () => {
    await remote("subscribed").add("tea");
    const subscription = remote("subscribed").first.subscribe(1);
    const { value } = await subscription.next();
    subscription.close();
    assert.deepEqual(value.data, [ROWS[0]]);
  });

  for (const method of ["sleeps", "fetches"]) {
    it(`fails a query that ${method}`, async () => {
      const error = new RegExp(`the query ${method} cannot wait for I/O or a timer`);
      world.answers(node.url("/"));
      await assert.rejects(local("ada")[method](node.url("/")), error);
      await assert.rejects(remote("ada")[method](node.url("/")), { code: "guest-trap" });
      await until("the error is logged", async () => error.test(await node.cluster.command("logs", "todos")));
    });
  }

  it("declares its migrations", () => {
    const [script] = /CREATE TABLE[^"]*/.exec(SAMPLE);
    assert.deepEqual(migrationsIn(component.path), [{ name: "migrations[0]", script }]);
  });
});
