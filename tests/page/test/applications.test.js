// The Applications view in a real browser, with an application that the CLI builds and deploys.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { after, before, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { Nodes, PATIENT_DEPLOYS, until } from "../nodes.js";

/** @import { Browser, Page } from 'playwright-core' */

/** How long the dashboard may take to show something, in milliseconds. */
const TIMEOUT_MS = 20_000;
const MARKUP = "<b>bold</b><img/src=x>";
const NAME = "tracker@staging";
const SDK = resolve(import.meta.dirname, "../../../sdk");

/** Returns the source of a class with two methods. */
const classSource = (/** @type {string} */ find) => `
  import { call, Durable, query } from "@shardloom/guest";
  export default class Index extends Durable {
    @call add(): void { this.state.set("count", (this.state.get<number>("count") ?? 0) + 1); }
    @query find(): number { ${find} }
  }`;
const WORKING_CLASS = classSource('return this.state.get<number>("count") ?? 0;');
const PROJECT = {
  "package.json": '{ "type": "module", "dependencies": {} }',
  "shardloom.toml": `
    name = "tracker"
    language = "typescript"
    gateway = { workloads = ["project", "search"] }
    deploy = { key_from = "none" }
    [env.staging]`,
  "handler.ts": `
    import { object } from "@shardloom/client/gateway";
    export default {
      async fetch(request: Request) {
        const [workload, method] = new URL(request.url).pathname.split("/").slice(-2);
        return Response.json((await object(workload, "acme", { subject: "ada" })[method]()) ?? null);
      },
    };`,
  "project/handler.ts": WORKING_CLASS,
  "search/handler.ts": WORKING_CLASS,
};

describe("an application on the dashboard", { skip, timeout: 900_000 }, () => {
  const directory = mkdtempSync(join(tmpdir(), "shardloom-application-"));
  /** @type {Nodes} */
  let nodes;
  /** @type {Browser} */
  let browser;
  /** @type {Page} */
  let page;
  /** @type {string[]} */
  const pageErrors = [];

  const write = (/** @type {string} */ file, /** @type {string} */ text) => {
    mkdirSync(dirname(join(directory, file)), { recursive: true });
    writeFileSync(join(directory, file), text);
  };
  const deploy = () => nodes.command("deploy", directory, "--env", "staging");
  const request = (/** @type {string} */ path) => fetch(nodes.url(0, `/w/${NAME}/${path}`));
  const application = () => nodes.ask("GET", `/v1/applications/${NAME}`);
  const rows = (/** @type {string} */ caption) => page.getByRole("table", { name: caption, exact: true }).locator("tbody tr");
  const cells = async (/** @type {string} */ caption) =>
    Promise.all((await rows(caption).all()).map((row) => row.locator("th, td").allTextContents()));
  const button = (/** @type {string} */ name) => page.locator("main").getByRole("button", { name, exact: true });
  const confirm = (/** @type {string} */ name) => page.locator("dialog").getByRole("button", { name, exact: true }).click();

  /**
   * Deploys the running components again as a new release.
   *
   * @param {Record<string, object>} changes options by workload
   * @param {object} [options] those of the release
   */
  async function deployChanged(changes, options = {}) {
    /** @type {Record<string, object>} */
    const workloads = {};
    for (const name of (await application()).workloads) {
      const { component, http, grants, links, callers, state_scope } = await nodes.ask("GET", `/v1/workloads/${name}`);
      workloads[name] = { component, http, grants, links, callers, state_scope, ...changes[name] };
    }
    return (await nodes.ask("PUT", `/v1/applications/${NAME}`, { workloads, ...options })).release;
  }

  before(async () => {
    for (const [file, text] of Object.entries(PROJECT)) write(file, text);
    mkdirSync(join(directory, "node_modules/@shardloom"), { recursive: true });
    symlinkSync(join(SDK, "javascript"), join(directory, "node_modules/@shardloom/guest"));
    symlinkSync(join(SDK, "client-javascript"), join(directory, "node_modules/@shardloom/client"));
    nodes = await Nodes.start(1, PATIENT_DEPLOYS);
    await deploy();
    browser = await start();
    page = await browser.newPage();
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("pageerror", (error) => pageErrors.push(String(error)));
    await page.goto(nodes.url(0, `/#token=${nodes.token}`));
    await page.locator("#views").getByRole("link", { name: "Applications" }).click();
  });
  after(async () => {
    await browser?.close();
    await nodes?.end();
    rmSync(directory, { recursive: true, force: true });
    assert.deepEqual(pageErrors, []);
  });

  it("names the method that a bad release breaks, and one button undoes the release", async () => {
    await page.getByText("Environment staging · 3 workloads · release 1").waitFor();
    await page.getByText("There is no earlier release.").waitFor();
    assert.equal((await request("search/add")).status, 200);

    write("search/handler.ts", classSource('throw new TypeError("a bug");'));
    write("project/handler.ts", classSource("return -1;"));
    await deploy();
    const paths = ["search/find", "search/find", "search/add", "project/find"];
    const responses = await Promise.all(paths.map(request));
    assert.deepEqual(responses.map(({ ok }) => ok), [false, false, true, true]);
    await until("the errors", async () => {
      const errors = (await cells("Errors by workload and method")).filter(([workload]) => workload !== NAME);
      assert.deepEqual(errors.map((row) => row.slice(0, 5)), [["tracker-search@staging", "find", "2", "2", "2 (100%)"]]);
      return true;
    });
    const states = async () => (await cells("Releases")).map(([release, state]) => `${release} ${state}`);
    assert.deepEqual(await states(), ["2 current", "1 retained"]);
    assert.deepEqual(await rows("Releases").locator("strong").allTextContents(), ["tracker-project@staging 2", "tracker-search@staging 2"]);

    assert.equal(await page.getByRole("button", { name: /^Roll back/ }).count(), 1);
    await button("Roll back to release 1").click();
    await confirm("Roll back to release 1");
    await page.getByText(`${NAME} rolled back to release 1.`).waitFor();
    assert.deepEqual([await (await request("search/find")).json(), await (await request("project/find")).json()], [2, 0]);
    await rows("Errors by workload and method").filter({ hasText: "tracker-search" }).waitFor({ state: "detached" });
    assert.deepEqual(await states(), ["2 retained", "1 current"]);
  });

  it("promotes a canary, and shows its commit as text", async () => {
    const changes = { "tracker-search@staging": { config: { A: "1" } } };
    const release = await deployChanged(changes, { canary: "50%", commit: MARKUP });
    await button("Roll back canary").waitFor();
    const [[, state, , author, commit] = []] = await cells("Releases");
    assert.deepEqual([state, author, commit], ["canary", (await application()).releases.at(-1).author, MARKUP]);
    assert.equal(await page.locator("main img, main b").count(), 0);
    await page.setViewportSize({ width: 360, height: 800 });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    await button(`Promote release ${release}`).click();
    await confirm(`Promote release ${release}`);
    await page.getByText(`release ${release} is now running on all shards`).waitFor();
    assert.equal((await application()).release, release);
  });

  it("does not undo a release that was deployed during the prompt, and asks before it drops a hostname", async () => {
    const shown = (await application()).release;
    await button("Roll back to release 1").click();
    const release = await deployChanged({ [NAME]: { hosts: ["tracker.localhost"] } });
    await confirm("Roll back to release 1");
    await page.getByText(`it now runs release ${release}. Nothing was changed`).waitFor();

    await button(`Roll back to release ${shown}`).click();
    await confirm(`Roll back to release ${shown}`);
    await page.locator("dialog").getByText("tracker.localhost").waitFor();
    assert.equal((await application()).release, release);
    await confirm(`Roll back to release ${shown} anyway`);
    await page.getByText(`${NAME} rolled back to release ${shown}.`).waitFor();
  });

  it("groups the workloads, and marks one that was rolled back on its own", async () => {
    await nodes.command("rollback", "tracker-search@staging");
    await page.getByText("current, modified (tracker-search@staging)").waitFor();
    await rows("Workloads of the application").getByRole("link", { name: "tracker-search@staging" }).click();
    const group = page.locator(".workload-group").filter({ hasText: `Application ${NAME}` });
    await until("the group", async () => (await group.locator("li").count()) === 3);
    await page.getByText("These buttons change only this workload").getByRole("link", { name: NAME }).click();
    await page.getByRole("heading", { name: "tracker (staging)" }).waitFor();
  });
});
