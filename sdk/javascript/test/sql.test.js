// SQL in handler tests, and in the build. `cluster.test.js` runs the shared scenarios on a node.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { beforeEach, test } from "node:test";

import { call, Conflict, Durable, json, methods, query } from "@shardloom/guest";
import { Response, serve } from "@shardloom/guest/http";
import { database, SqlError } from "@shardloom/guest/sql";

import { survey } from "../bin/bundle.js";
import { ask } from "../testing/pipe.js";
import { world } from "../testing/world.js";
import Notes from "./sql/notes.js";
import { sqlScenarios } from "./sql/scenarios.js";
import { started } from "./workflow/runs.js";

const CREATE = "CREATE TABLE items(name TEXT)";
const ALTER = "ALTER TABLE items ADD COLUMN size INTEGER DEFAULT 1";
const shared = database([CREATE]);
const insert = (sql, name) => sql.exec("INSERT INTO items(name) VALUES (?)", name).changes;
const names = (key) => world.sql(key, "SELECT name FROM items").map(({ name }) => name);

function classWith(migrations, settings = {}) {
  return class Items extends Durable {
    static settings = settings;
    sql = database(this, migrations);

    @call add(name) {
      insert(this.sql, name);
      if (name === "rejected") throw new Conflict("rejected");
    }

    @query all() {
      return this.sql.exec("SELECT * FROM items").toArray();
    }
  };
}

beforeEach(() => world.reset());

sqlScenarios((key) => world.object(Notes, key));

test("an object migrates in its next call, and an older version still runs", async () => {
  const [old, next] = [[CREATE], [CREATE, { name: "size", script: ALTER }]].map((migrations) => world.object(classWith(migrations), "k"));
  const applied = () => next.$sql("SELECT name FROM _shardloom_migrations").map(({ name }) => name);
  await old.add("a");
  assert.deepEqual([await next.all(), applied()], [[{ name: "a", size: 1 }], ["migrations[0]"]]);
  await next.add("b");
  await old.add("c");
  assert.deepEqual([names("k"), applied()], [["a", "b", "c"], ["migrations[0]", "size"]]);
  const edited = world.object(classWith([CREATE, { name: "edited", script: `${ALTER}0` }]), "k");
  await assert.rejects(edited.add("d"), (error) => error instanceof SqlError && /edited/.test(error.message));
});

test("both formats of drizzle-kit are migrations", async () => {
  const journal = { entries: [{ idx: 0, tag: "0000_create" }, { idx: 2, tag: "0002_alter" }] };
  await world.object(classWith({ journal, migrations: { m0002: ALTER, m0000: CREATE } }), "k").add("a");
  await world.object(classWith({ migrations: { "20300102000000_alter": ALTER, "20300101000000_create": CREATE } }), "k").add("b");
  assert.deepEqual(names("k"), ["a", "b"]);
  assert.throws(() => database({ journal, migrations: { m0000: CREATE } }), /lists 0002_alter/);
});

test("wrong arguments name the fix", () => {
  assert.throws(() => database(CREATE), /must be an array of SQL scripts/);
  assert.throws(() => database([CREATE, { sql: ALTER }]), /migrations\[1\] must be an SQL script/);
  assert.throws(() => database(Notes, [CREATE]), /in an instance field/);
});

test("the database of an object is revoked when its call ends", async () => {
  let kept;
  class Leaky extends Durable {
    @call use() {
      insert((kept ??= database(this, [CREATE])), this.key);
    }
  }
  await world.object(Leaky, "ada").use();
  await assert.rejects(world.object(Leaky, "bob").use(), /used after its call ended/);
});

test("code that an earlier call suspended cannot roll back a later call's transaction", async () => {
  let resume, stale;
  class Late extends Durable {
    @call suspend() {
      stale = shared.transaction(() => new Promise((resolve) => (resume = resolve)).then(() => insert(shared, "stale")));
      throw new Conflict("rejected");
    }

    @call async proceed() {
      await shared.transaction(async () => {
        insert(shared, "own");
        resume();
        await assert.rejects(stale, /the call that started this code has ended/);
      });
    }
  }
  await assert.rejects(world.object(Late, "ada").suspend(), /rejected/);
  await world.object(Late, "bob").proceed();
  assert.deepEqual(names("bob"), ["own"]);
});

test("a resident object keeps its database across calls, rejections and evictions", async () => {
  const items = world.object(classWith([CREATE], { resident: true }), "k");
  for (const name of ["a", "b"]) await items.add(name);
  await assert.rejects(items.add("rejected"), /rejected/);
  await items.add("c");
  items.$evict();
  await items.add("d");
  assert.deepEqual(names("k"), ["a", "b", "c", "d"]);
});

test("authorize can read, but not write", async () => {
  class Guarded extends classWith([CREATE]) {
    authorize() {
      return this.caller === "writer" ? insert(this.sql, "log") : this.all().length === 0;
    }
  }
  await assert.rejects(world.object(Guarded, "k", { caller: "writer" }).add("a"), /authorize is read-only/);
  await world.object(Guarded, "k").add("a");
  await assert.rejects(world.object(Guarded, "k").add("b"), /not authorized/);
});

for (const [kind, open] of [["its own", (object) => database(object, [CREATE])], ["a top-level", () => shared]]) {
  test(`a workflow uses ${kind} database only in steps, and a failed attempt leaves no rows`, async () => {
    const run = await started(async function (step) {
      const sql = open(this);
      await step.do("flaky", { retries: 1, backoff: 0 }, () => {
        sql.exec("BEGIN");
        insert(sql, `attempt ${step.attempt}`);
        if (step.attempt === 1) throw new Error("failed");
        sql.exec("COMMIT");
      });
      insert(sql, "outside");
    });
    assert.match((await run.status()).stall.message, /SQL can be used only inside the body of step.do/);
    assert.deepEqual(names("k"), ["attempt 2"]);
  });
}

test("handlers and HTTP components use a top-level database", async () => {
  ask("declare", JSON.stringify({ state_scope: "object" }));
  const handler = methods({ add: (request) => json(insert(shared, request.text())), open: () => void shared.exec("BEGIN") });
  const component = serve(({ segments: [, name, status] }) => Response.json(insert(shared, name), { status: Number(status) }));
  world.call(handler, "k", "add", "a");
  assert.throws(() => world.call(handler, "k", "open"), /transaction/);
  for (const path of ["/k/b/200", "/k/c/500"]) await world.request(component, "POST", path);
  assert.deepEqual(names("k"), ["a", "b"]);
});

test("a test's own statements commit, and report errors", async () => {
  const items = world.object(classWith([CREATE]), "k");
  assert.throws(() => items.$sql("SELECT * FROM items"), { name: "SqlError", message: /no such table/ });
  await items.add("a");
  items.$sql("UPDATE items SET name = ?", "b");
  assert.deepEqual(await items.all(), [{ name: "b" }]);
});

test("the build imports SQL only where it is used, and warns of Drizzle's migrator", async (t) => {
  const project = mkdtempSync(join(tmpdir(), "shardloom-"));
  t.after(() => rmSync(project, { recursive: true }));
  const files = {
    "schema.sql": CREATE,
    "node_modules/drizzle-orm/durable-sqlite/migrator.js": "export const migrate = () => globalThis.migrated++;",
    "with.js": `import { serve } from "@shardloom/guest"; import { database } from "@shardloom/guest/sql"; import schema from "./schema.sql";
      const sql = database([schema]); export const handler = serve(() => sql.transaction(() => sql.exec("SELECT 'a' AS a").one().a));`,
    "without.js": `import { serve } from "@shardloom/guest"; import { migrate } from "drizzle-orm/durable-sqlite/migrator.js"; export const handler = serve(migrate);`,
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(project, path)), { recursive: true });
    writeFileSync(join(project, path), text);
  }
  const [using, other] = [await survey(join(project, "with.js"), false), await survey(join(project, "without.js"), false)];
  const [{ imports, exported, script }, { imports: baseline }] = [await using.bundle("built"), await other.bundle("built")];
  assert.deepEqual(imports.filter((name) => !baseline.includes(name)), ["shardloom:shard/sql@0.1.0"]);
  assert.deepEqual([exported, using.hasClass, script.includes(CREATE), using.notes], [["shardloom:shard/handler@0.1.0"], false, true, []]);
  assert.match(other.notes.join(), /pass the migrations to database\(\)/);
});
