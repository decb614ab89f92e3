// The dashboard shows only what is true, and acts only on what it shows.

import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { Nodes, guest, until } from "../nodes.js";
import { Relay } from "../relay.js";

/** @import { Browser, Locator, Page } from 'playwright-core' */

/** Traffic appears after its interval of 10 s and a poll of 5 s. A stalled request fails after 15 s. */
const TIMEOUT_MS = 40_000;

/** @type {Nodes} */
let nodes;
/** @type {Browser} */
let browser;
/** @type {Relay} */
let relay;
/** @type {Page} */
let page;
/** @type {string[]} */
let exceptions;

/** @type {(name: string, parent?: Locator | Page) => Locator} */
const button = (name, parent = page) => parent.getByRole("button", { name, exact: true });
/** @type {(text: string | RegExp) => Promise<void>} */
const sees = (text) => page.getByText(text).first().waitFor();
/** @type {(route: string) => Promise<void>} */
const navigate = (route) => page.evaluate((hash) => void (location.hash = hash), route);
/** @type {(name: string) => Promise<any>} */
const workload = (name) => nodes.ask("GET", `/v1/workloads/${name}`);
/** @type {(name: string, component: string, ...flags: string[]) => Promise<string>} */
const deploy = (name, component, ...flags) => nodes.command("deploy", guest(component), "--name", name, ...flags);

/** @param {string} route */
async function signIn(route, token = nodes.token) {
  await page.goto(`${relay.origin("shardloom.localhost")}/#token=${token}`);
  await page.locator("#views a").first().waitFor();
  await navigate(route);
}

/** @param {number} nodeCount */
function useCluster(nodeCount) {
  before(async () => {
    [browser, nodes] = await Promise.all([start(), Nodes.start(nodeCount)]);
  });
  beforeEach(async () => {
    relay = await Relay.start(nodes.url(0));
    page = await browser.newPage();
    page.setDefaultTimeout(TIMEOUT_MS);
    exceptions = [];
    page.on("pageerror", (error) => exceptions.push(String(error.stack)));
  });
  afterEach(async () => {
    await page.close();
    relay.close();
    assert.deepEqual(exceptions, []);
  });
  after(async () => {
    await browser?.close();
    await nodes?.end();
  });
}

describe("pages on one node", { skip, timeout: 600_000 }, () => {
  useCluster(1);

  it("an application's URL waits for the first deploy, and then shows it", async () => {
    const origin = relay.origin("later.localhost");
    for (const url of [`${origin}/`, `${origin}/seen`]) {
      await page.goto(url);
      await sees("Nothing is deployed at this hostname yet");
      assert.equal(page.url(), url);
    }
    const served = page.waitForResponse((response) => response.url() === `${origin}/seen` && response.ok());
    await deploy("later", "web-faulty", "--key-from", "path:1", "--host", "later.localhost");
    await served;
    await page.getByText("Nothing is deployed").waitFor({ state: "detached" });
  });

  it("only the application's calls count", async () => {
    await deploy("counted", "timed", "--state-scope", "object");
    await nodes.command("call", "counted", "a", "--method", "set", "--body", "soon +86400000 add 1");
    await nodes.command("sql", "counted", "a", "--write", "CREATE TABLE t (n)");
    await nodes.command("sql", "counted", "a", "SELECT * FROM t");
    await nodes.command("timers", "counted", "a", "--drop", "soon");
    await nodes.ask("POST", "/v1/workloads/counted/rows", { key: "a", changes: [{ key: "total", value: "5" }] });
    await nodes.command("send", "counted", "b", "--method", "add", "--body", "1");
    await until("the message", async () => (await nodes.command("state", "counted", "b")).includes("total"));
    await signIn("workloads/counted");
    await page.locator(".version").waitFor();
    assert.equal(await page.locator(".version dd").first().textContent(), "2");
  });

  it("Refresh updates a timer that is already listed", async () => {
    await deploy("alarms", "timed", "--state-scope", "object");
    await nodes.command("call", "alarms", "a", "--method", "set", "--body", "wake +86400000 add 1");
    await signIn("object/alarms/a");
    const timer = page.locator(".waiting li", { hasText: "Timer wake" });
    await timer.getByText("calls add").waitFor();
    await nodes.command("call", "alarms", "a", "--method", "set", "--body", "wake +7300000 get 1");
    await button("Refresh", page.locator("section", { hasText: "Timers and messages" })).click();
    await timer.getByText("calls get, due in 2 h").waitFor();
  });

  it("a revoked token is not blamed on the node", async () => {
    const { token } = await nodes.ask("POST", "/v1/admin/access", { name: "leaver", role: "reader" });
    await signIn("now", token);
    await sees("Token leaver created");
    const banners = await page.evaluateHandle(() => {
      const [link, texts] = [/** @type {HTMLElement} */ (document.getElementById("link")), [""]];
      new MutationObserver(() => texts.push(link.innerText)).observe(link, { childList: true });
      return texts;
    });
    await nodes.ask("DELETE", "/v1/admin/access/leaver");
    await sees("was revoked");
    assert.doesNotMatch((await banners.jsonValue()).join(), /unreachable/);
    assert.equal(await page.locator("#link").textContent(), "");
    assert.equal(await page.locator("main.stale").count(), 0);
  });

  it("a workload says when it is fenced or undeployed", async () => {
    await deploy("brief", "counter");
    await signIn("workloads/brief");
    for (const [argument, text] of [["brief", "brief is fenced"], ["--cluster", "The cluster is fenced"]]) {
      await nodes.command("fence", String(argument));
      await sees(String(text));
      await page.getByRole("link", { name: /^brief.*fenced/ }).waitFor();
      await nodes.command("unfence", String(argument));
      await page.getByText(String(text)).waitFor({ state: "hidden" });
    }
    await nodes.command("undeploy", "brief");
    await sees("brief is not deployed.");
    assert.equal(await page.locator(".details button").count(), 0);
  });

  it("an object loses its buttons while its workload is undeployed", async () => {
    await deploy("gone", "counter");
    await signIn("object/gone/a");
    await page.getByLabel("Method", { exact: true }).fill("get");
    await nodes.command("undeploy", "gone");
    await sees("gone is not deployed.");
    assert.equal(await page.locator(".found button").count(), 0);
    await deploy("gone", "counter");
    assert.equal(await page.getByLabel("Method", { exact: true }).inputValue(), "get");
  });

  it("Back keeps filters and typed text", async () => {
    await deploy("listed", "kv", "--state-scope", "object");
    for (const key of ["ada", "bob"]) await nodes.command("call", "listed", key, "--method", "put", "--body", "1");
    await signIn("workloads/listed");
    const list = page.locator(".object-list");
    await list.getByLabel("Prefix").fill("b");
    await button("List objects").click();
    await list.getByRole("link", { name: "bob" }).click();
    await page.getByLabel("Body").fill("a draft");
    await page.getByLabel("Read-only statement").fill("SELECT 1");
    await page.goBack();
    await list.getByText("1 object on this page.").waitFor();
    assert.equal(await list.getByLabel("Prefix").inputValue(), "b");
    await page.goForward();
    assert.equal(await page.getByLabel("Body", { exact: true }).inputValue(), "a draft");
    assert.equal(await page.getByLabel("Read-only statement").inputValue(), "SELECT 1");

    await navigate("map");
    await page.locator("summary", { hasText: "Shard table" }).click();
    await page.getByLabel("State", { exact: true }).selectOption("unavailable");
    await navigate("now");
    await sees("Events");
    await page.goBack();
    await sees("No shards");
  });

  it("no address makes it throw", async () => {
    await signIn("now");
    for (const word of ["constructor", "__proto__", "toString", "..", "%"]) {
      for (const route of [word, `workloads/${word}`, `object/${word}/${word}`, `map/${word}`, `map/node/${word}`]) {
        await navigate(route);
        await page.locator("main h1").first().waitFor();
      }
    }
    await navigate("constructor");
    await sees("Events");
  });

  it("a failing route is on the first screen, and its gateway is among the busiest", async () => {
    await deploy("broken", "faulty");
    await deploy("front", "gateway", "--key-from", "none", "--grant", "invoke:broken");
    await signIn("now");
    await page.getByRole("heading", { name: "Available, with warnings" }).waitFor();
    const busiest = page.locator(".busiest").getByRole("link", { name: "front", exact: true });
    await until("the gateway's load", async () => {
      for (const method of ["ok", "trap"]) await fetch(nodes.url(0, `/w/front/v1/call/broken/a?method=${method}`), { method: "POST" });
      return busiest.isVisible();
    });
    await page.getByRole("heading", { name: "Available, with errors in 2 workloads" }).waitFor();
    const row = await page.getByText(/^front: \d+ of \d+ calls failed/).boundingBox();
    assert.ok(row && row.y + row.height < Number(page.viewportSize()?.height));
  });

  it("logs can be searched", async () => {
    await deploy("chatty", "faulty");
    const log = (/** @type {string} */ text) => nodes.command("call", "chatty", "a", "--method", "log", "--body", text);
    for (const text of ["a Needle", "some hay"]) await log(text);
    await signIn("workloads/chatty");
    await page.locator("summary", { hasText: "Logs" }).click();
    await sees("some hay");
    await page.getByLabel("Containing").fill("needle");
    await button("Search").click();
    for (const text of ["more hay", "another needle"]) await log(text);
    await sees("another needle");
    assert.deepEqual(await page.locator(".log li > span:last-child").allTextContents(), ["faulty: a Needle", "faulty: another needle"]);
  });

  for (const label of ["Roll back canary", "Promote to all shards", "Undeploy", "Delete raced and its state"]) {
    it(`"${label}" changes nothing if the canary on the screen has ended`, async () => {
      await deploy("raced", "counter", "--config", `old=${label}`);
      await deploy("raced", "counter", "--config", `current=${label}`);
      await deploy("raced", "counter", "--canary", "50%", "--config", "canary=first");
      await signIn("workloads/raced");
      await page.locator("summary", { hasText: "Remove workload" }).click();
      await button(label).click();
      await nodes.command("rollback", "raced");
      if (label.startsWith("Promote")) await deploy("raced", "counter", "--canary", "50%", "--config", "canary=second");
      const versions = async () => workload("raced").then(({ version, canary }) => [version, canary?.version]);
      const expected = await versions();
      await button(label, page.getByRole("dialog")).click();
      await page.locator("#told").getByText("Failed:").waitFor();
      assert.deepEqual(await versions(), expected);
      if (expected[1]) await nodes.command("rollback", "raced");
    });
  }

  it("a rollback keeps a workload protected", async () => {
    await deploy("guarded", "counter", "--callers", "open");
    await deploy("guarded", "counter", "--callers", "token", "--config", "release=2");
    await signIn("workloads/guarded");
    await button("Roll back to version 1").first().click();
    await button("Roll back to version 1", page.getByRole("dialog")).click();
    await sees("guarded rolled back to version 1.");
    assert.equal((await fetch(nodes.url(0, "/v1/call/guarded/a?method=get"), { method: "POST" })).status, 401);
  });

  it("the node's objection is shown, and forced only on request", async () => {
    await deploy("used", "counter");
    await deploy("user", "gateway", "--key-from", "none", "--grant", "invoke:used");
    await signIn("workloads/used");
    await page.locator("summary", { hasText: "Remove workload" }).click();
    const [label, dialog] = ["Delete used and its state", page.getByRole("dialog")];
    for (const answer of ["Cancel", `${label} anyway`]) {
      assert.equal((await workload("used")).version, 1);
      await button(label).click();
      await button(label, dialog).click();
      await button(`${label} anyway`, dialog).waitFor();
      assert.match(await dialog.innerText(), /\buser\b/);
      await button(answer, dialog).click();
    }
    await sees("used is not deployed.");
  });

  it("a rollback that removes a gateway's hostname asks again", async () => {
    await deploy("hosted", "gateway", "--key-from", "none");
    await deploy("hosted", "gateway", "--key-from", "none", "--host", "hosted.localhost");
    await signIn("workloads/hosted");
    const [label, dialog] = ["Roll back to version 1", page.getByRole("dialog")];
    await button(label).first().click();
    await button(label, dialog).click();
    await dialog.getByText("hosted would stop serving hosted.localhost.").waitFor();
    assert.equal((await workload("hosted")).version, 2);
    await button(`${label} anyway`, dialog).click();
    await sees("hosted rolled back to version 1.");
  });

  it("a change whose reply is lost is not reported as failed", async () => {
    await deploy("unanswered", "counter");
    await signIn("workloads/unanswered");
    await button("Pause timers and messages").click();
    relay.stall({ requests: false });
    await button("Pause timers and messages", page.getByRole("dialog")).click();
    await until("the pause", async () => (await workload("unanswered")).paused);
    relay.reset();
    await sees("The change may have been made.");
  });

  it("a stalled or reset connection marks the overview until it recovers", async () => {
    await signIn("now");
    const now = page.locator(".chart").first().getByText("now", { exact: true });
    for (const fault of /** @type {const} */ (["stall", "reset"])) {
      await now.waitFor();
      await sees("1 of 1 node reachable");
      relay[fault]();
      await sees("Cluster status unknown");
      await sees("Current traffic is unknown");
      assert.equal(await now.count(), 0);
      relay.resume();
    }
    await now.waitFor();
  });
});

describe("the dashboard while nodes fail", { skip, timeout: 600_000 }, () => {
  useCluster(3);
  const removal = () => page.getByRole("button", { name: /remove/i });

  it("names the node whose calls are missing, lists the moved shards, and suggests no removal", async () => {
    await deploy("counter", "counter");
    /** @type {{ nodes: { id: string, name: string }[] }} */
    const { nodes: members } = await nodes.ask("GET", "/v1/status");
    const id = String(members.find(({ name }) => name === "node-3")?.id);
    const owned = await until("a shard on node-3", async () => {
      /** @type {{ shard: number, owner: string }[]} */
      const shards = await nodes.ask("GET", "/v1/shards");
      return shards.find(({ owner }) => owner === id);
    });
    await signIn("now");
    await nodes.kill(2);
    await sees("node-3 is unreachable");

    // From here on, the node is not asked for its figures.
    await until("the note of `workloads`", async () => (await nodes.command("workloads", "counter")).includes(`excluding ${id}`));
    assert.deepEqual((await nodes.ask("GET", "/v1/traffic")).not_counted_on, [id]);
    await sees("These figures exclude all calls on node-3");

    await until("the moved shard", async () => {
      const lines = (await page.locator(".moved pre").allTextContents()).join("\n").split("\n");
      const ranges = lines.filter((line) => line.startsWith("node-3 →")).flatMap((line) => String(line.split(": ")[1]).split(", "));
      return ranges.some((range) => parseInt(range) <= owned.shard && owned.shard <= Number(range.split("-").at(-1)));
    });

    await sees("has not responded");
    assert.equal(await removal().count(), 0);
    await page.getByRole("link", { name: "View node-3" }).click();
    await sees("Start the node");
    assert.equal(await removal().count(), 0);
    await navigate("workloads/counter");
    await sees("The figures exclude all calls on node-3");
  });

  it("does not present old figures as current without a quorum", async () => {
    await signIn("now");
    const errors = page.locator(".chart", { hasText: "Errors" });
    await errors.getByText("now", { exact: true }).waitFor();
    await nodes.kill(1);
    await sees("Down: calls are failing");
    await sees("Current traffic is unknown");
    assert.deepEqual(await errors.locator("figcaption strong").allTextContents(), ["–", "–"]);
    assert.equal(await errors.getByText("now", { exact: true }).count(), 0);
    assert.equal(await removal().count(), 0);
    await navigate("workloads/counter");
    await sees("may be outdated");
  });
});
