// The dashboard's view of an object's SQL database, in a real browser.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { Nodes, guest, until } from "../nodes.js";

/** @import { Browser } from 'playwright-core' */

/** How long the dashboard may take to show something, in milliseconds. */
const TIMEOUT_MS = 20_000;
const MARKUP = '<img src=x onerror="document.title=1"><b>bold</b>';
const IDENTIFIER = `"${MARKUP.replaceAll('"', '""')}"`;
const SCRIPT = `
  CREATE TABLE ${IDENTIFIER} (${IDENTIFIER}, big, bytes, absent, long);
  INSERT INTO ${IDENTIFIER} VALUES ('${MARKUP}', 9223372036854775807, x'00ff', NULL, printf('%.*c', 2000000, 'é'));
  CREATE TABLE numbers (n);
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 60) INSERT INTO numbers SELECT n FROM s;
  CREATE TABLE dropped (a);
  CREATE VIEW broken AS SELECT a FROM dropped;
  DROP TABLE dropped;`;

describe("the database card", { skip, timeout: 300_000 }, () => {
  /** @type {Nodes} */
  let nodes;
  /** @type {Browser} */
  let browser;

  before(async () => {
    browser = await start();
    nodes = await Nodes.start(1);
    await nodes.command("deploy", guest("kv"), "--state-scope", "object");
    await nodes.command("sql", "kv", "ada", "--write", SCRIPT);
  });
  after(async () => {
    await browser?.close();
    await nodes?.end();
  });

  it("shows tables and rows as text, and summarizes the pages", async () => {
    const page = await browser.newPage({ viewport: { width: 390, height: 844 } });
    page.setDefaultTimeout(TIMEOUT_MS);
    /** @type {string[]} */
    const errors = [];
    page.on("pageerror", (error) => errors.push(String(error)));
    await page.goto(nodes.url(0, `/#token=${nodes.token}`));
    await page.locator("#views a").first().waitFor();
    await page.evaluate(() => void (location.hash = "object/kv/ada"));
    const card = page.locator(".database");
    const click = (/** @type {string} */ name) => card.getByRole("button", { name, exact: true }).click();
    const isAudited = async () => (await nodes.command("audit")).includes('query the database of "ada" in kv');
    await card.waitFor();
    assert.ok(!(await isAudited()));

    await click("Load tables");
    await click(MARKUP);
    await card.getByText("Rows 1 to 1.").waitFor();
    assert.deepEqual(await card.locator("th").allTextContents(), [MARKUP, "big", "bytes", "absent", "long"]);
    const values = [MARKUP, "9223372036854775807", "x'00ff'", "NULL", `${"é".repeat(500)}…`];
    assert.deepEqual(await card.locator("td").allTextContents(), values);
    assert.equal(await page.locator("main img, main b").count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    await until("the audit entry", isAudited);

    await click("numbers");
    await click("Next rows");
    await card.getByText("Rows 51 to 60.").waitFor();
    assert.equal(await card.locator("td").first().textContent(), "51");
    assert.equal(await card.getByRole("button", { name: "Next rows" }).count(), 0);
    await click("Previous rows");
    await card.getByText("Rows 1 to 50.").waitFor();
    await click("broken");
    await card.getByText("no such table").waitFor();
    assert.equal(await card.locator("td").count(), 0);

    await page.getByRole("button", { name: "Load state" }).click();
    await page.getByText(/^SQL database, 3\.8 MiB in use$/).waitFor();
    await page.getByText("1 row loaded.").waitFor();

    await page.evaluate(() => void (location.hash = "object/kv/adda"));
    await card.getByText("shardloom sql kv adda").waitFor();
    await click("Load tables");
    await card.getByText('"adda" has no data in kv').waitFor();
    assert.deepEqual(errors, []);
  });
});
