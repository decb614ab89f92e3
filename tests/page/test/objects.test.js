// The dashboard's object list, SQL prompt and restore points, in a real browser.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { Nodes, guest, until } from "../nodes.js";

/** @import { Browser, Locator, Page } from 'playwright-core' */

/** How long the dashboard may take to show something, in milliseconds. */
const TIMEOUT_MS = 20_000;
const MARKUP = '<img src=x onerror="document.title=1"><b>bold</b>';
/** Exactly two pages. */
const USER_KEYS = Array.from({ length: 100 }, (_, index) => `user-${String(index).padStart(3, "0")}`);
const HOSTILE_KEYS = [
  MARKUP,
  "",
  "..",
  "--help",
  "it's  $(echo a) `echo b`",
  "a/b?c#d%2F&e+é",
  "line\nbreak\r\t'\\\u202e1",
  "k".repeat(200),
];
/** Leaves 2 MB of free pages, which sizes must not include. */
const SCRIPT = `
  CREATE TABLE numbers (n);
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 60) INSERT INTO numbers SELECT n FROM s;
  CREATE TABLE dropped AS SELECT randomblob(2000000);
  DROP TABLE dropped;`;
const ON_DEMAND_REQUEST = /sizes=true|\/(history|rows|sql)(\?|$)/;
/** For admins, the workflow cards send these requests to detect runs, and expect an error if there can be none. */
const WORKFLOW_PROBE = /\/workflows?$/;

/** @type {Nodes} */
let nodes;
/** @type {Browser} */
let browser;
/** @type {Page} */
let page;
/** @type {string[]} Uncaught exceptions and error responses. */
let failures;
/** @type {string[]} */
let requests;

/** @type {(parent: Locator | Page, name: string) => Locator} */
const button = (parent, name) => parent.getByRole("button", { name, exact: true });

/** @type {(workload: string, key: string, value: string) => Promise<unknown>} */
const setValue = (workload, key, value) =>
  nodes.ask("POST", `/v1/workloads/${workload}/rows`, { key, changes: [{ key: "value", value }] });

/** @param {string} route */
async function navigate(route) {
  await page.evaluate((hash) => void (location.hash = hash), route);
}

/** @param {string} route */
async function signIn(route, token = nodes.token) {
  await page.goto(nodes.url(0, `/#token=${token}`));
  await page.locator("#views a").first().waitFor();
  await navigate(route);
}

/** @param {string} prefix */
async function listObjects(prefix) {
  const card = page.locator(".object-list");
  await card.getByLabel("Prefix").fill(prefix);
  await button(card, "List objects").click();
  await card.getByText(/on this page|No objects found/).waitFor();
  return card;
}

/**
 * Runs a displayed command, with the arguments that a shell parses from it.
 *
 * @param {Locator} card
 * @param {string} subcommand
 */
async function runShownCommand(card, subcommand) {
  const line = await card.locator(".command code", { hasText: `shardloom ${subcommand}` }).innerText();
  const words = execFileSync("bash", ["-c", `printf '%s\\0' ${line}`], { encoding: "utf8" });
  return nodes.command(...words.split("\0").slice(1, -1));
}

/**
 * Overrides fields in the node's responses.
 *
 * @param {RegExp} url
 * @param {object} fields
 */
async function overrideResponse(url, fields) {
  await page.route(url, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ json: { ...(await response.json()), ...fields } });
  });
}

async function assertPlainTextFits() {
  assert.equal(await page.locator("main img, main b").count(), 0);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
}

describe("objects in the dashboard", { skip, timeout: 300_000 }, () => {
  before(async () => {
    browser = await start();
    nodes = await Nodes.start(1);
    const deploy = ["deploy", guest("kv"), "--state-scope", "object"];
    await nodes.command(...deploy, "--limit", "object_bytes=4194304");
    await nodes.command(...deploy, "--name", "recorded", "--history", "24h");
    await nodes.command("deploy", guest("kv"), "--name", "sharded", "--state-scope", "shard");
    await nodes.command("sql", "kv", "ada", "--write", SCRIPT);
    for (const key of USER_KEYS) await setValue("kv", key, "x".repeat(2048));
  });
  after(async () => {
    await browser?.close();
    await nodes?.end();
  });
  beforeEach(async () => {
    failures = [];
    requests = [];
    page = await browser.newPage({ viewport: { width: 390, height: 844 } });
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("pageerror", (error) => failures.push(String(error)));
    page.on("request", (request) => requests.push(request.url()));
    page.on("response", (response) => {
      const { pathname } = new URL(response.url());
      if (response.status() >= 400 && !WORKFLOW_PROBE.test(pathname)) failures.push(pathname);
    });
  });
  afterEach(async () => {
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.close();
  });

  it("pages, filters and refreshes the list", async () => {
    await signIn("workloads/kv");
    const card = await listObjects("user-");
    const keys = () => card.getByRole("link").allTextContents();
    assert.deepEqual(await keys(), USER_KEYS.slice(0, 50));
    await card.getByLabel("Prefix").fill("not submitted");
    await button(card, "Next page").click();
    await card.getByText("Page 2").waitFor();
    assert.deepEqual(await keys(), USER_KEYS.slice(50));
    assert.ok(await button(card, "Next page").isDisabled());

    const row = card.getByRole("row", { name: "user-060" });
    await row.getByText("2.0 KiB").waitFor();
    await setValue("kv", "user-060", "x".repeat(40 * 1024));
    await button(card, "Refresh").click();
    await row.getByText("40.0 KiB (1.0% of 4.0 MiB)").waitFor();
    await button(card, "Previous page").click();
    await card.getByText("Page 1").waitFor();
    assert.deepEqual(await keys(), USER_KEYS.slice(0, 50));

    await listObjects("nobody");
    assert.deepEqual(await keys(), []);
    await navigate("workloads/sharded");
    await card.waitFor({ state: "hidden" });
    assert.deepEqual(failures, []);
  });

  it("excludes free pages from sizes", async () => {
    await signIn("workloads/kv");
    const card = await listObjects("ad");
    await card.getByText(/^[\d.]+ KiB/).waitFor();
    await card.getByRole("link", { name: "ada" }).click();
    await button(page, "Load state").click();
    await page.getByText(/^SQL database, [\d.]+ KiB in use$/).waitFor();
  });

  it("warns about unavailable shards, even if the list is empty", async () => {
    await overrideResponse(/\/objects\?/, { unknown_shards: 3 });
    await signIn("workloads/kv");
    const card = await listObjects("nobody");
    await card.getByText("3 shards could not be read").waitFor();
    await page.unrouteAll();
    await button(card, "Refresh").click();
    await card.getByRole("alert").waitFor({ state: "hidden" });
  });

  it("does not poll audited or expensive endpoints", async () => {
    await page.clock.install();
    await signIn("workloads/kv");
    const card = await listObjects("ad");
    await page.clock.fastForward("02:00");
    await card.getByRole("link").click();
    await button(page, "Load restore points").click();
    await page.getByText("History is off.").waitFor();
    await page.getByText("shardloom deploy --history 24h").waitFor();
    await Promise.all([page.waitForResponse(/\/object\?/), page.clock.fastForward("02:00")]);
    assert.equal(requests.filter((url) => ON_DEMAND_REQUEST.test(url)).length, 2);
  });

  it("runs queries and rejects writes", async () => {
    await signIn("object/kv/ada");
    const card = page.locator(".sql-prompt");
    const input = card.getByLabel("Read-only statement");
    await input.fill(`-- A comment.\nSELECT n, '${MARKUP}' FROM numbers`);
    await input.press("Control+Enter");
    await card.getByText("60 rows.").waitFor();
    await button(card, "Next page").click();
    assert.deepEqual((await card.locator("td").allTextContents()).slice(0, 2), ["51", MARKUP]);
    await assertPlainTextFits();

    await input.fill("SELECT 1; DELETE FROM numbers");
    await button(card, "Run query").click();
    await card.getByText("tried to change the database").waitFor();
    assert.equal(await card.locator("td").count(), 0);
    await input.fill("-- Still there?\nSELECT count(*) FROM numbers");
    await button(card, "Run query").click();
    assert.equal(await card.locator("td").textContent(), "60");
    assert.match(await runShownCommand(card, "sql"), /60/);
    assert.deepEqual(failures, ["/v1/workloads/kv/sql"]);
  });

  it("lists restore points, with commands that read and rewind", async () => {
    for (let index = 1; index <= 12; index++) {
      await nodes.command("sql", "recorded", "bob", "--write", `CREATE TABLE table${index} (a)`);
    }
    await signIn("object/recorded/bob");
    const card = page.locator(".restore-points");
    await button(card, "Load restore points").click();
    await card.getByText(/^12 restore points since .* 1 day\.$/).waitFor();
    assert.equal(await card.getByText("Operator edit").count(), 10);
    await button(card, "Next page").click();
    await card.getByRole("radio").first().check();
    assert.deepEqual((await runShownCommand(card, "sql")).match(/table\d+/g), ["table1"]);

    await runShownCommand(card, "restore");
    await button(card, "Refresh").click();
    await card.locator("tbody tr").first().getByText("Restore").waitFor();
    await until("the audit entry", async () => (await nodes.command("audit")).includes('restore points of "bob"'));
    assert.deepEqual(failures, []);
  });

  for (const key of HOSTILE_KEYS) {
    it(`shows, links and quotes the key "${encodeURIComponent(key).slice(0, 30)}"`, async () => {
      await setValue("recorded", key, "original");
      await setValue("recorded", key, MARKUP);
      await signIn("workloads/recorded");
      const list = await listObjects(key.split("\n")[0] ?? "");
      const link = list.getByRole("link").first();
      assert.equal(await link.textContent(), key || "(empty key)");
      await assertPlainTextFits();
      await link.click();

      const card = page.locator(".restore-points");
      await button(card, "Load restore points").click();
      await card.getByRole("radio").first().check();
      await assertPlainTextFits();
      assert.match(await runShownCommand(card, "state"), /original/);
      await runShownCommand(card, "restore");
      await button(page, "Load state").click();
      await page.getByText("original", { exact: true }).waitFor();
      assert.deepEqual(failures, []);
    });
  }

  for (const role of ["reader", "deployer"]) {
    it(`shows a ${role} no keys or data`, async () => {
      const { token } = JSON.parse(await nodes.command("token", "create", "--json", "--role", role, "--name", role));
      await signIn("workloads/kv", token);
      await page.locator(".object-list").getByText("Requires the admin role.").waitFor();
      assert.doesNotMatch(await page.locator("main").innerText(), /user-\d/);
      await navigate("object/kv/ada");
      for (const name of ["Load state", "Load tables", "Run query", "Load restore points"]) {
        assert.ok(await button(page, name).isDisabled(), name);
      }
      assert.ok(await page.getByLabel("Read-only statement").isDisabled());
      assert.ok(!requests.some((url) => url.includes("/v1/workloads/kv/")));
      assert.deepEqual(failures, []);
    });
  }

  it("does not sign in an admin of another workload", async () => {
    const flags = ["--json", "--role", "admin", "--name", "limited", "--workload", "recorded"];
    const { token } = JSON.parse(await nodes.command("token", "create", ...flags));
    await page.goto(nodes.url(0, `/#token=${token}`));
    await page.getByText("requires a cluster-wide token").waitFor();
    await navigate("workloads/kv");
    assert.equal(await page.locator(".object-list").count(), 0);
    assert.ok(!requests.some((url) => url.includes("/v1/workloads")));
    assert.deepEqual(failures, []);
  });
});
