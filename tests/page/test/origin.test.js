// Pages of other origins that call workloads, in a real browser.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { skip, start } from "../browser.js";
import { Nodes, guest } from "../nodes.js";
import { serve } from "../stranger.js";

/** @import { Browser } from 'playwright-core' */
/** @typedef {Awaited<ReturnType<typeof serve>>} Server */

describe("a page of another origin", { skip, timeout: 60_000 }, () => {
  /** @type {Server} its origin is named to the nodes */
  let shop;
  /** @type {Server} */
  let stranger;
  /** @type {Nodes} */
  let nodes;
  /** @type {Browser} */
  let browser;

  before(async () => {
    [shop, stranger] = await Promise.all([serve("shop"), serve("stranger")]);
    browser = await start();
    nodes = await Nodes.start(3, ["--origin", shop.origin]);
    await nodes.command("deploy", guest("web-faulty"), "--name", "site", "--key-from", "header:x-user");
    await nodes.command("deploy", guest("counter"));
  });
  after(async () => {
    shop?.close();
    stranger?.close();
    await browser?.close();
    await nodes?.end();
  });

  /**
   * What a page gets by `fetch` from two nodes: the text, or the browser's error.
   *
   * @param {Server} server of the page
   * @param {string} path
   * @param {Omit<RequestInit, "body" | "signal"> & { body?: string }} options
   */
  async function ask(server, path, options) {
    const page = await browser.newPage();
    await page.goto(server.origin);
    const urls = [nodes.url(0, path), nodes.url(1, path)];
    const told = await page.evaluate(
      async ({ urls, options }) => {
        const told = [];
        for (const url of urls)
          told.push(await fetch(url, options).then((response) => response.text(), String));
        return told;
      },
      { urls, options },
    );
    await page.close();
    return told;
  }

  const REFUSED = "TypeError: Failed to fetch";

  it("sends a component its key in a header, once the component has allowed it", async () => {
    const asking = { headers: { "x-user": "ada" } };
    assert.deepEqual(await ask(stranger, "/w/site/shared", asking), ["ada", "ada"]);
    assert.deepEqual(await ask(stranger, "/w/site/seen", asking), [REFUSED, REFUSED]);
  });

  it("calls a shard handler if the nodes know its origin", async () => {
    const adding = { method: "POST", headers: { "shardloom-timeout-ms": "5000" }, body: "1" };
    assert.deepEqual(await ask(stranger, "/v1/call/counter/ada?method=add", adding), [REFUSED, REFUSED]);
    assert.deepEqual(await ask(shop, "/v1/call/counter/ada?method=add", adding), ["1", "2"]);
  });
});
