// The operator's commands, on objects that are known only by the name that the program gave them.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, describe, it } from "node:test";

import { Nodes, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const WORKLOAD = "sequences-objects";
const FUTURE = Date.UTC(2100, 0);

describe("operating Durable Objects", () => {
  const scratch = mkdtempSync(join(tmpdir(), "shardloom-backup-"));
  let cluster, deployment;
  before(async () => {
    cluster = await Nodes.start(1);
    deployment = new Deployment(cluster, resolve(import.meta.dirname, "../programs/sequences"));
    await deployment.deploy();
  });
  after(async () => {
    await cluster?.end();
    rmSync(scratch, { recursive: true });
  });

  async function run(name, ...operations) {
    const [{ results }] = await deployment.endpoint.json(`/${encodeURIComponent(name)}`, [operations]);
    return results.map(([, result]) => result);
  }

  it("finds the key of a name, and the name of a key", async () => {
    const name = "café/../a b?";
    await run(name, ["put", "price", "number"]);
    const key = await deployment.keyOf(`Store/${name}`);
    // Stored objects depend on this derivation.
    const hash = (text) => createHash("sha256").update(`Store/${text}`).digest("hex");
    const unique = hash(name).slice(0, 56);
    assert.equal(key, `Store/${unique}${hash(unique).slice(0, 8)}`);
    assert.match(await cluster.command("sql", WORKLOAD, key, "SELECT * FROM _cf_KV"), /price +1\.5/);
    assert.ok((await cluster.command("state", WORKLOAD, key)).includes(name));
    await assert.rejects(deployment.keyOf(key), /is already a key.*its key is Store\/[0-9a-f]{64}/);
    assert.match(await deployment.keyOf(`Store/${hash(name)}`), /^Store\/[0-9a-f]{64}$/);
    await assert.rejects(deployment.keyOf("store/a"), /must start with a class of this version: Store\//);
  });

  it("rejects a name or a mistyped key", async (t) => {
    await run("ada", ["put", "price", "number"]);
    const key = await deployment.keyOf("Store/ada");
    const time = new Date().toISOString();
    const directory = mkdtempSync(join(tmpdir(), "shardloom-export-"));
    t.after(() => rmSync(directory, { recursive: true }));
    const [file, backup] = [join(directory, "ada.db"), join(directory, "backup")];
    await cluster.command("sql", WORKLOAD, key, "--export", file);
    await cluster.command("backup", backup);
    const objects = await cluster.command("objects", WORKLOAD);
    const migration = join(directory, "0001.sql");
    writeFileSync(migration, "CREATE TABLE notes (text);");
    const mistakes = [
      ["ada", /call sequences-objects Store\/ada --method key/],
      ["Store/ada", /call sequences-objects Store\/ada --method key/],
      [key.toLowerCase(), new RegExp(`belongs to ${key}`)],
      [key.slice(0, -1) + (key.endsWith("0") ? "1" : "0"), /its ID is mistyped.*`shardloom objects /],
    ];
    for (const [name, advice] of mistakes) {
      const commands = [
        ["sql", WORKLOAD, name, "SELECT * FROM _cf_KV"],
        ["sql", WORKLOAD, name, "--write", "CREATE TABLE notes (text)"],
        ["sql", WORKLOAD, name, "--import", file],
        ["restore", backup, "--workload", WORKLOAD, "--key", name],
        ["restore", backup, "--workload", WORKLOAD, "--key", key, "--as", name],
        ["erase", WORKLOAD, name, "--yes"],
        ["sql", WORKLOAD, name, "--migrate", migration],
        ["state", WORKLOAD, name],
        ["state", WORKLOAD, name, "--set", "note=1"],
        ["state", WORKLOAD, name, "--backup", backup],
        ["state", WORKLOAD, name, "--at", time],
        ["sql", WORKLOAD, name, "--export", join(directory, "copy.db")],
        ["sql", WORKLOAD, name, "--mark-applied", "0"],
        ["history", WORKLOAD, name],
        ["timers", WORKLOAD, name, "--run", "alarm"],
        ["timers", WORKLOAD, name],
        ["timers", WORKLOAD, name, "--retry-all"],
      ];
      for (const words of commands) await assert.rejects(cluster.command(...words), advice, words.join(" "));
      await assert.rejects(cluster.command("erase", WORKLOAD, name), /warning: .* is not the key of a Durable Object/);
    }
    assert.equal(await cluster.command("objects", WORKLOAD), objects);
    await assert.rejects(cluster.command("restore", backup, "--workload", "sequences", "--key", key), /its objects are in sequences-objects/);
  });

  it("erases data under a name, but fails because the object remains", async () => {
    await run("stray", ["put", "price", "number"]);
    await cluster.command("send", WORKLOAD, "Store/stray", "--method", "unknown");
    const erase = () => cluster.command("erase", WORKLOAD, "Store/stray");
    await assert.rejects(erase(), /warning: .* permanently erases .*--method key`\n.*was erased, but no Durable Object was/);
    await assert.rejects(erase(), /nothing was changed/);
    assert.deepEqual(await run("stray", ["get", "price"]), ["number 1.5"]);
  });

  it("stores nothing for an object that is only read", async () => {
    await run("mistyped", ["get", "price"], ["list"], ["getAlarm"], ["delete", "price"]);
    assert.ok(!(await cluster.command("objects", WORKLOAD)).includes(await deployment.keyOf("Store/mistyped")));
  });

  it("rejects edits of the SDK's rows", async () => {
    await run("rows", ["put", "price", "number"]);
    const key = await deployment.keyOf("Store/rows");
    const rows = await cluster.command("state", WORKLOAD, key);
    for (const edit of [["--set", "price=7"], ["--set", "name=other"], ["--delete", "name"]]) {
      await assert.rejects(cluster.command("state", WORKLOAD, key, ...edit), /nothing was changed.*`shardloom sql .* --write/);
    }
    assert.equal(await cluster.command("state", WORKLOAD, key), rows);
  });

  it("edits a value with SQL, and undoes that from history", async () => {
    await run("edited", ["put", "price", "number"]);
    const key = await deployment.keyOf("Store/edited");
    const output = await cluster.command("sql", WORKLOAD, key, "--write", "UPDATE _cf_KV SET value = '7'");
    assert.deepEqual(await run("edited", ["get", "price"]), ["number 7"]);
    const [, point] = /--point (\d+)/.exec(output);
    assert.ok((await cluster.command("history", WORKLOAD, key)).includes(point));
    await cluster.command("restore", "--workload", WORKLOAD, "--key", key, "--point", point, "--yes");
    assert.deepEqual(await run("edited", ["get", "price"]), ["number 1.5"]);
  });

  it("does not let the program's own SQL edit a value", async () => {
    const sql = (statement) => ["sql", "toArray", statement];
    const get = ["get", "price"];
    const results = await run("own SQL", ["put", "price", "number"], get, sql("UPDATE _cf_KV SET value = '7'; SELECT 1"), get);
    assert.match(`${results[2]}`, /not authorized: SQLITE_AUTH/);
    assert.deepEqual([results[1], results[3]], ["number 1.5", "number 1.5"]);
  });

  it("restores values and the alarm from a backup after deleteAll", async () => {
    await run("deleted", ["put", "price", "number"], ["setAlarm", FUTURE]);
    await cluster.command("backup", scratch);
    assert.deepEqual((await run("deleted", ["deleteAll"], ["list"], ["getAlarm"])).slice(1), [["Map"], null]);
    await cluster.command("restore", scratch, "--workload", WORKLOAD, "--key", await deployment.keyOf("Store/deleted"), "--yes");
    assert.deepEqual(await run("deleted", ["get", "price"], ["getAlarm"]), ["number 1.5", `number ${FUTURE}`]);
  });

  it("keeps the data when the deploy is repeated", async () => {
    await run("kept", ["put", "price", "number"]);
    await deployment.deploy();
    assert.deepEqual(await run("kept", ["get", "price"]), ["number 1.5"]);
  });

  it("rejects a renamed class from a fresh checkout", async (t) => {
    const checkout = mkdtempSync(join(tmpdir(), "shardloom-checkout-"));
    t.after(() => rmSync(checkout, { recursive: true }));
    writeFileSync(join(checkout, "wrangler.toml"), readFileSync(join(deployment.project, "wrangler.toml"), "utf8").replaceAll("Store", "Shop"));
    writeFileSync(join(checkout, "worker.js"), "export class Shop {}\nexport default { fetch: () => new Response() };");
    await assert.rejects(cluster.command("deploy", checkout), /would lose the class Store/);
    const component = join(checkout, `.shardloom/wrangler/objects/${WORKLOAD}.wasm`);
    await assert.rejects(cluster.command("deploy", component, "--callers=token"), /would lose the class Store/);
    assert.deepEqual(await run("kept", ["get", "price"]), ["number 1.5"]);
  });

  it("deploys nothing if a file is saved between the two builds", async (t) => {
    const checkout = mkdtempSync(join(tmpdir(), "shardloom-checkout-"));
    t.after(() => rmSync(checkout, { recursive: true }));
    writeFileSync(join(checkout, "wrangler.toml"), readFileSync(join(deployment.project, "wrangler.toml")));
    writeFileSync(join(checkout, "worker.js"), "export class Store {}\nexport default { fetch: () => new Response() };\n");
    const save = async () => {
      await until("the objects' build", () => existsSync(join(checkout, `.shardloom/wrangler/objects/${WORKLOAD}.wasm`)), { timeoutMs: 300_000 });
      appendFileSync(join(checkout, "worker.js"), "export const revision = 2;\n");
    };
    await Promise.all([save(), assert.rejects(cluster.command("deploy", checkout), /nothing was deployed: a source file changed/)]);
    await assert.rejects(cluster.command("deploy", checkout, "--no-build"), /nothing was deployed: a source file changed/);
    assert.deepEqual(await run("kept", ["get", "price"]), ["number 1.5"]);
  });

  it("rejects a client that bypasses the Worker", async () => {
    const key = encodeURIComponent(await deployment.keyOf("Store/kept"));
    assert.equal((await fetch(cluster.url(0, `/v1/call/${WORKLOAD}/${key}?method=rpc`), { method: "POST" })).status, 401);
  });
});
