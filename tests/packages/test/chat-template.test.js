// The chat template's class and page, with two browser tabs.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { skip, start } from "../../page/browser.js";
import { startMock } from "../mocks/server.js";
import { SDK, TestNode } from "../node.js";

const TEMPLATE = `${SDK}/../templates/javascript-chat`;

test("two tabs chat, and a newcomer sees the history", { skip, timeout: 600_000 }, async (t) => {
  let html = readFileSync(`${TEMPLATE}/page/index.html.in`, "utf8").replaceAll("{name}", "chat");
  const site = await startMock((_, response) => response.writeHead(200, { "content-type": "text/html" }).end(html));
  t.after(() => site.stop());
  const node = await TestNode.start(1, ["--origin", site.url]);
  t.after(() => node.stop());
  html = html.replace("ws://127.0.0.1:7080", node.url("").replace("http", "ws"));
  await node.deploy("chat", `${TEMPLATE}/handler.js`);
  const browser = await start();
  t.after(() => browser.close());

  async function join(name, online) {
    const page = await browser.newPage();
    await page.goto(`${site.url}/?name=${name}`);
    await page.getByText(`${online} online`).waitFor();
    return page;
  }
  async function say(page, text) {
    await page.getByLabel("Message").fill(text);
    await page.getByRole("button").click();
    await page.getByText(text).waitFor();
  }

  const ada = await join("Ada", 1);
  await say(ada, "<b>Hello</b>");
  const bob = await join("Bob", 2);
  await say(bob, "Grüße");
  await ada.getByText("Grüße").waitFor();
  for (const page of [ada, bob]) assert.deepEqual(await page.getByRole("listitem").allTextContents(), ["Ada: <b>Hello</b>", "Bob: Grüße"]);
  await bob.close();
  await ada.getByText("1 online").waitFor();
});
