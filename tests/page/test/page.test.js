// The page in a real browser, against real nodes.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, beforeEach, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { issuer } from "../issuer.js";
import { Nodes, guest, until } from "../nodes.js";
import { serve } from "../stranger.js";

/** @import { Browser, Page } from 'playwright-core' */

/** How long the page may take to show something, in milliseconds. */
const SHOWN_WITHIN = 20_000;
const MARKUP = '<img src=x onerror="document.title=1"><b>bold</b>';

describe("the page", { skip, timeout: 300_000 }, () => {
  /** @type {Nodes} */
  let nodes;
  /** @type {Browser} */
  let browser;
  /** @type {string[]} what pages have complained of */
  let complaints = [];
  let isFailed = false;

  before(async () => {
    browser = await start();
    nodes = await Nodes.start(3);
    await nodes.command("deploy", guest("counter"));
    await nodes.command("deploy", guest("kv"), "--state-scope", "object");
  });
  beforeEach(() => void (complaints = []));
  after(async () => {
    if (isFailed) nodes.tell();
    await browser?.close();
    await nodes?.end();
  });

  /**
   * A test; the nodes' logs are shown if it fails.
   *
   * @param {string} name
   * @param {() => Promise<void>} body
   */
  function test(name, body) {
    it(name, async () => {
      try {
        await body();
        assert.deepEqual(complaints, []);
      } catch (error) {
        isFailed = true;
        throw error;
      }
    });
  }

  /**
   * A new page, signed in by a link.
   *
   * @param {string} view
   * @param {object} [options]
   * @param {number} [options.node] from 0
   * @param {string} [options.token]
   * @param {import('playwright-core').BrowserContextOptions} [options.context]
   */
  async function visit(view, { node = 0, token = nodes.token, context = {} } = {}) {
    const page = await open(context);
    await page.goto(nodes.url(node, `/#token=${token}`));
    await page.locator("#views a").first().waitFor();
    await go(page, view);
    return page;
  }

  /** @param {import('playwright-core').BrowserContextOptions} [context] */
  async function open(context) {
    const page = await browser.newPage(context);
    page.setDefaultTimeout(SHOWN_WITHIN);
    page.on("pageerror", (error) => complaints.push(String(error.stack)));
    return page;
  }

  /** Goes to a view as a link does: the page is not loaded again. */
  async function go(/** @type {Page} */ page, /** @type {string} */ view) {
    await page.evaluate((hash) => void (location.hash = hash), view);
  }

  test("a token signs in, and is nowhere that another page could read", async () => {
    const page = await open();
    await page.goto(nodes.url(0, "/"));
    await page.getByLabel("Token").fill("wrong");
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByText("Sign-in failed").waitFor();
    await page.getByLabel("Token").fill(nodes.token);
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: "Cluster is healthy" }).waitFor();
    const left = await page.evaluate(() =>
      [document.cookie, localStorage.length, sessionStorage.length, location.href].join(),
    );
    assert.ok(!left.includes(nodes.token) && left.startsWith(",0,0,"), left);
    await page.reload();
    await page.getByLabel("Token").waitFor();
    await page.goto(nodes.url(0, `/#token=${nodes.token}`));
    await page.getByRole("heading", { name: "Cluster is healthy" }).waitFor();
    assert.equal(await page.evaluate(() => location.hash), "");
    await page.close();
  });

  test("another page can neither reach into it, nor frame it, nor send its forms", async () => {
    const page = await open();
    // Where workloads have their pages.
    await page.goto(nodes.url(0, "/healthz"));
    for (const path of ["/", "/page/index.html"]) {
      const [opened] = await Promise.all([
        page.waitForEvent("popup"),
        page.evaluate((path) => void Object.assign(window, { held: window.open(path) }), path),
      ]);
      await opened.getByLabel("Token").waitFor();
      const reads = await page.evaluate(() => {
        try {
          return Boolean(/** @type {any} */ (window).held.document);
        } catch {
          return false;
        }
      });
      assert.equal(reads, false, path);
      assert.notEqual(new URL(opened.url()).origin, new URL(page.url()).origin);
    }
    await page.close();

    const form = `<form method="post" action="${nodes.url(0, "/v1/admin/step-down")}"><button>x</button></form><iframe src="${nodes.url(0, "/")}"></iframe>`;
    const stranger = await serve(form);
    const other = await open();
    await other.goto(stranger.origin);
    const framed = other.frames()[1];
    assert.equal(await framed?.locator("#top").count(), 0, "it is not shown in a frame");
    const [answer] = await Promise.all([
      other.waitForResponse(/step-down/),
      other.getByRole("button").click(),
    ]);
    assert.equal(answer.status(), 401);
    await other.close();
    stranger.close();
  });

  test("a canary is seen beside the current version, and promoted", async () => {
    await nodes.command("deploy", guest("counter"), "--canary", "50%", "--config", "tone=loud");
    for (let key = 0; key < 20; key += 1)
      await nodes.command("call", "counter", `key-${key}`, "--method", "add", "--body", "1");
    const page = await visit("workloads/counter");
    const canary = page.locator(".version.canary");
    await canary.getByText("Version 2 (canary)").waitFor();
    await canary.getByText("Changes from version 1: config tone").waitFor();
    assert.equal(await page.locator(".version").count(), 2);
    const calls = (/** @type {number} */ place) =>
      page.locator(".version").nth(place).locator("dd").first().textContent();
    assert.equal(Number(await calls(0)) + Number(await calls(1)), 20);
    await page.getByText("shardloom promote counter").first().waitFor();
    await page.getByRole("button", { name: "Promote to all shards" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Promote to all shards" }).click();
    await page.getByText("counter version 2 is now running on all shards").waitFor();
    await until("one version", async () => (await page.locator(".version").count()) === 1);
    const { version, canary: left } = await nodes.ask("GET", "/v1/workloads/counter");
    assert.deepEqual([version, left], [2, null]);
    await page.getByRole("button", { name: "Roll back to version 1" }).first().waitFor();
    await page.close();
  });

  test("an object is called and looked at, its text stays text, and the audit says who has looked", async () => {
    const page = await visit(`object/kv/${encodeURIComponent(MARKUP)}`);
    await page.getByLabel("Method").fill("put");
    await page.getByLabel("Body").fill(MARKUP);
    await page.getByRole("button", { name: "Call", exact: true }).click();
    await page.getByText("Version 1 replied from node-").waitFor();
    await page.getByRole("cell", { name: "put" }).waitFor();
    const audit = async () =>
      (await nodes.ask("GET", "/v1/audit")).entries.filter((/** @type {any} */ entry) =>
        entry.what.startsWith("read "),
      );
    assert.equal((await audit()).length, 0, "calling it is no look");
    await page.getByRole("button", { name: "Load state" }).click();
    await page.locator("td code", { hasText: MARKUP }).waitFor();
    assert.equal(await page.locator("main img, main b").count(), 0);
    assert.notEqual(await page.title(), "1");
    const [look, ...more] = await until("the audit", async () =>
      (await audit()).length > 0 ? audit() : null,
    );
    assert.equal(more.length, 0);
    assert.ok(look.what.includes("in kv") && look.by !== "", look.what);
    await page.close();
  });

  test("the overview links to the busiest key, and shows it as text", async () => {
    const page = await visit("now");
    const link = page.locator(".busiest a", { hasText: `${MARKUP} (counter)` });
    await until("the hot key", async () => {
      await nodes.command("call", "counter", MARKUP, "--method", "get");
      return (await link.count()) === 1;
    });
    assert.equal(await page.locator(".busiest img").count(), 0);
    await page.locator('.busiest a[href^="#map/"]').first().click();
    await page.locator(".busiest a", { hasText: / \((counter|kv)\)$/ }).first().waitFor();
    await page.getByRole("heading", { name: "Load" }).waitFor();
  });

  test("a workload that asks for a token of the cluster takes that of who has signed in", async () => {
    await nodes.command("deploy", guest("counter"), "--name", "orders", "--callers", "token");
    const page = await visit("object/orders/ada");
    await page.getByLabel("Method").fill("get");
    await page.getByRole("button", { name: "Call", exact: true }).click();
    await page.getByText("Version 1 replied from node-").waitFor();
    assert.ok(await page.getByLabel("Caller token").isHidden());
    await page.close();
  });

  test("a workload that asks for a token of an issuer is called with one, and its refusal ends no visit", async () => {
    const login = await issuer();
    try {
      await nodes.command("deploy", guest("counter"), "--name", "carts", "--callers", `jwt:${login.address}`);
      const page = await visit("object/carts/ada");
      const call = page.getByRole("button", { name: "Call", exact: true });
      await page.getByLabel("Method").fill("add");
      await page.getByLabel("Body").fill("5");
      for (const wrong of ["", login.token("ada", "another")]) {
        await page.getByLabel(`Caller token (issued by ${login.address})`).fill(wrong);
        await call.click();
        await page.getByText("(nothing was changed)").waitFor();
      }
      await page.getByLabel("Caller token").fill(login.token("ada", "carts"));
      await call.click();
      await page.getByText("Version 1 replied from node-").waitFor();
      assert.equal(await page.getByLabel("Reply").textContent(), "5");

      // The caller's token alone opens nothing at the address for people.
      const headers = { "shardloom-caller-authorization": `Bearer ${login.token("ada", "carts")}` };
      const alone = await fetch(new URL("/v1/call/carts/ada?method=get", page.url()), { method: "POST", headers });
      assert.equal(alone.status, 401);
      await page.close();
    } finally {
      login.close();
    }
  });

  test("of a value of 8 MiB the beginning is shown, as state and as a reply, and all of it is saved", async () => {
    const value = "0123456789abcdef".repeat(1 << 19);
    const put = await fetch(nodes.url(0, "/v1/call/kv/large?method=put"), { method: "POST", body: value });
    assert.ok(put.ok, await put.text());
    const page = await visit("object/kv/large");
    await page.getByRole("button", { name: "Load state" }).click();
    await page.getByText("1 row loaded.").waitFor();
    await page.getByLabel("Method").fill("get");
    await page.getByRole("button", { name: "Call", exact: true }).click();
    await page.getByText("Version 1 replied from node-").waitFor();
    // The time that a browser takes goes by the letters, which are the same on every machine.
    const letters = await page.evaluate(() => document.body.textContent?.length ?? 0);
    assert.ok(letters < 30_000, `the page has ${letters} letters`);
    const buttons = await page.getByRole("button", { name: "Download full value" }).all();
    assert.equal(buttons.length, 2);
    for (const button of buttons) {
      const [saved] = await Promise.all([page.waitForEvent("download"), button.click()]);
      assert.ok(readFileSync(await saved.path(), "utf8").endsWith(value), saved.suggestedFilename());
    }
    await page.close();
  });

  test("timers run by a click, and what was given up is found from the warning on", async () => {
    await nodes.command("deploy", guest("posted"), "--name", "accounts", "--state-scope", "object");
    await nodes.command("call", "accounts", "ada", "--method", "order", "--body", "bob 20");
    const page = await visit("object/accounts/ada");
    const timer = page.locator(".waiting li", { hasText: "Timer bob for ada" });
    await timer.getByText("every 30 days").waitFor();
    await timer.getByRole("button", { name: "Run now" }).click();
    await page.getByText("Timer bob triggered.").waitFor();
    await until(
      "the payment",
      async () => (await nodes.command("call", "accounts", "bob", "--method", "get")) === "20",
    );

    await nodes.command("send", "accounts", "eve", "--method", "refuse");
    await go(page, "now");
    await page.getByText("message(s) for accounts were dead-lettered").waitFor();
    await page.getByRole("link", { name: "View dead letters for accounts" }).click();
    await page.locator("summary", { hasText: "Dead letters" }).click();
    const message = page.locator(".waiting li", { hasText: "for eve" });
    await message.getByText("as asked").waitFor();
    await message.getByRole("button", { name: "Delete" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
    await message.waitFor({ state: "detached" });
    await page.close();
    // Its error would keep later tests from seeing a healthy cluster.
    await nodes.command("undeploy", "accounts");
  });

  test("a workflow run shows its steps as text, and refreshes until it finishes", async () => {
    await nodes.command("deploy", guest("timed"), "--name", "orders", "--state-scope", "object");
    /** Writes a run's rows as the workflow library does. */
    const write = (/** @type {Record<string, unknown>} */ rows) =>
      nodes.ask("POST", "/v1/workloads/orders/rows", {
        key: "o1",
        changes: Object.entries(rows).map(([row, value]) => ({
          key: `$workflow/${row}`,
          value: JSON.stringify(value).replaceAll("\\", "\\\\"),
        })),
      });
    const reads = async () => (await nodes.command("audit")).split('read "o1" in orders').length - 1;
    const run = { id: "r", status: "running", startedAt: Date.now(), updatedAt: Date.now() };
    const step = { name: MARKUP, count: 0, kind: "do", status: "retrying", attempts: 2, startedAt: 1_000 };
    await write({ run, input: [MARKUP], "step/0000": { ...step, error: MARKUP }, "signal/a/b/000000": true });

    const page = await visit("object/orders/o1", { context: { viewport: { width: 390, height: 844 } } });
    const card = page.locator(".workflow");
    const cells = (/** @type {string} */ column) => card.locator(`td[data-head=${column}]`).allTextContents();
    await card.getByText("Status: running.").waitFor();
    await card.getByText("Pending signals: a/b").waitFor();
    await card.getByText("The run is stalled, because its timer was deleted.").waitFor();
    const shown = await Promise.all(["Step", "Status", "Attempts", "Error"].map(cells));
    assert.deepEqual(shown, [[MARKUP], ["retrying"], ["2"], [MARKUP]]);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

    // The guest rejects `refuse`, which dead-letters the timer at once.
    await nodes.command("call", "orders", "o1", "set", "--body", "$workflow +0 refuse 1");
    await card.getByText("The run is stalled (dead-letter)").waitFor();
    await card.getByText("shardloom workflow resume orders o1").waitFor();

    await write({
      run: { ...run, status: "completed" },
      result: "shipped",
      "step/0000": { ...step, status: "completed", attempts: 3, finishedAt: 1_250 },
      "step/0001": { ...step, count: 1, kind: "wait", status: "completed", attempts: 0, timedOut: true },
    });
    await card.getByText("Status: completed.").waitFor();
    assert.deepEqual(await cells("Status"), ["completed", "timed out"]);
    assert.deepEqual(await cells("Duration"), ["250 ms", "–"]);
    assert.equal(await card.getByText("dead-letter").count(), 0);
    assert.equal(await reads(), 0);

    await card.getByRole("button", { name: "Load input and result" }).click();
    assert.equal(await card.getByLabel("Result").textContent(), '"shipped"');
    assert.deepEqual(JSON.parse(String(await card.getByLabel("Input").textContent())), [MARKUP]);
    await until("the audit entry", async () => (await reads()) === 1);
    assert.equal(await page.locator("main img, main b").count(), 0);

    const notRun = page.waitForResponse((response) => response.url().includes("/workflow?key=o2"));
    await go(page, "object/orders/o2");
    await (await notRun).finished();
    assert.equal(await card.isVisible(), false);
    await page.close();
    // The dead letter and the errors would keep later tests from seeing a healthy cluster.
    await nodes.ask("POST", "/v1/workloads/orders/erase", { key: "o1" });
    await nodes.command("undeploy", "orders");
  });

  test("the log of a workload comes from all nodes, as it is written", async () => {
    await nodes.command("deploy", guest("faulty"));
    const page = await visit("workloads/faulty");
    await page.locator("summary", { hasText: "Logs" }).click();
    const keys = Array.from({ length: 20 }, (_, key) => `key-${key}`);
    const say = (/** @type {string} */ key) =>
      fetch(nodes.url(0, `/v1/call/faulty/${key}?method=log`), { method: "POST", body: MARKUP });
    assert.ok((await Promise.all(keys.map(say))).every((response) => response.ok));
    const places = page.locator(".log .where");
    const writers = async () => new Set((await places.allTextContents()).map((text) => text.split(",")[0]));
    await until("lines of all nodes", async () => (await writers()).size === 3);
    await page.close();
  });

  test("an administrator sees what each token is for and until when, and revokes one", async () => {
    const wanted = { name: "team", role: "admin", workloads: ["shop", "preview-*"], expires_in_s: 86_400 };
    const { token } = await nodes.ask("POST", "/v1/admin/access", wanted);
    const page = await visit("now");
    await page.getByRole("heading", { name: "Tokens" }).click();
    const row = page.getByRole("row", { name: "team" });
    await row.getByText("preview-*, shop").waitFor();
    await row.getByText(/\d:\d\d/).waitFor();

    // The page is about the whole cluster.
    const other = await open();
    await other.goto(nodes.url(0, "/"));
    await other.getByLabel("Token").fill(token);
    await other.getByRole("button", { name: "Sign in" }).click();
    await other.getByText("is limited to preview-*, shop").waitFor();

    await row.getByRole("button", { name: "Revoke" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Revoke", exact: true }).click();
    await row.waitFor({ state: "detached" });
  });

  test("a reader sees what an admin could do, and who may", async () => {
    const { token } = await nodes.ask("POST", "/v1/admin/access", { name: "ada", role: "reader" });
    const page = await visit("workloads/counter", { token });
    await page.getByText("ada (reader)").waitFor();
    const pause = page.getByRole("button", { name: "Pause timers and messages" });
    await pause.waitFor();
    assert.ok(await pause.isDisabled());
    await page.getByText("Requires the deployer role").first().waitFor();
    await nodes.ask("DELETE", "/v1/admin/access/ada");
    await page.getByText("was revoked").waitFor();
    await page.getByLabel("Token").waitFor();
    await page.close();
  });

  test("a node dies and heals before the eyes of whoever looks, and a plan gives it its shards back", async () => {
    await nodes.command("rebalance", "pause");
    const [now, map] = await Promise.all([visit("now"), visit("map")]);
    const tile = map.locator(".tile", { hasText: "node-3" });
    await until("a map", async () => /[1-9]\d* shards/.test((await tile.textContent()) ?? ""));
    await nodes.kill(2);
    await now.getByText(/^Node-3 \(127[.\d]+:\d+\) has not responded/).waitFor();
    await now.getByText(/^For \d+ s$/).waitFor();
    await now.getByRole("link", { name: "View node-3" }).click();
    await now.getByText("If the node is permanently lost").click();
    await now.getByText("shardloom node remove node-3 --force").waitFor();
    await now.getByRole("button", { name: "Permanently remove node-3" }).click();
    await now.getByRole("dialog").getByText("Do this only if node-3 will never return").waitFor();
    await now.keyboard.press("Escape");
    await go(now, "now");
    await until("a tile without shards", async () =>
      /silent.* 0 shards/.test((await tile.textContent()) ?? ""),
    );
    await now.getByText("node-3 is unreachable").waitFor();

    nodes.begin(2);
    await now.getByText("node-3 is reachable again").waitFor();
    await now.getByRole("heading", { name: "Cluster is healthy" }).waitFor();
    await nodes.healthy(3);
    const owned = async () => Number(/(\d+) shard/.exec((await tile.textContent()) ?? "")?.[1]);
    if ((await owned()) === 0) {
      // A node that was slow to load its components may own no shards for a few more seconds.
      await until(
        "a plan with moves",
        async () => (await nodes.ask("GET", "/v1/admin/plan")).moves.length > 0,
      );
      await map.getByRole("button", { name: "Preview plan" }).click();
      await map.getByText(/\d+ shards would move/).waitFor();
      await map.getByText("shardloom rebalance now --plan").waitFor();
      await map.getByRole("button", { name: "Apply plan" }).click();
      await map.getByRole("dialog").getByRole("button", { name: "Apply plan" }).click();
      await map.getByText("Plan complete").waitFor();
    }
    await until("shards on the node again", async () => (await owned()) > 0);
    await nodes.command("rebalance", "resume");
    await Promise.all([now.close(), map.close()]);
  });

  test("the page says that its own node is gone, and goes on when it is back", async () => {
    const page = await visit("now", { node: 1 });
    await page.getByRole("heading", { name: "Cluster is healthy" }).waitFor();
    await nodes.kill(1);
    await page.getByText("Data may be stale").waitFor();
    await page.getByRole("link", { name: "node-1" }).waitFor();
    nodes.begin(1);
    await page.getByText("Data may be stale").waitFor({ state: "detached" });
    await nodes.healthy(3);
    await page.getByRole("heading", { name: "Cluster is healthy" }).waitFor();
    await page.close();
  });

  test("a click and a keyboard find out why a shard is where it is", async () => {
    const page = await visit("map");
    await page
      .locator(".tile canvas")
      .first()
      .click({ position: { x: 5, y: 5 } });
    const panel = page.getByRole("complementary", { name: "Details" });
    await panel.getByRole("heading", { name: /^Shard \d+ is available/ }).waitFor();
    await panel.getByText("3 replicas (target: 3)").waitFor();
    await page.keyboard.press("Escape");
    await panel.waitFor({ state: "hidden" });

    await page.locator("summary", { hasText: "Shard table" }).focus();
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "17", exact: true }).focus();
    await page.keyboard.press("Enter");
    await panel.getByRole("heading", { name: "Shard 17 is available" }).waitFor();
    await panel.getByText("shardloom why 17").waitFor();
    await page.close();
  });

  test("every view fits a phone, in the light and in the dark", async () => {
    const grounds = new Set();
    for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
      const page = await visit("now", { context: { viewport: { width: 390, height: 844 }, colorScheme } });
      for (const view of ["now", "map", "map/3", "workloads/counter", "object/kv/a"]) {
        await go(page, view);
        await page.locator("main h1").first().waitFor();
        const tooWide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
        assert.ok(tooWide <= 0, `${view} is too wide by ${tooWide} pixels`);
      }
      grounds.add(await page.evaluate(() => getComputedStyle(document.body).backgroundColor));
      await page.close();
    }
    assert.equal(grounds.size, 2);
  });
});
