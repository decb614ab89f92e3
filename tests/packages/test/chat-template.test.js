// The chat template's class and page, with two browser tabs.

import assert from "node:assert/strict";
import { test } from "node:test";

import { skip } from "../../page/browser.js";
import { PATIENT_DEPLOYS } from "../../page/nodes.js";
import { TestNode } from "../node.js";
import { Site } from "../site.js";

test("two tabs chat, and a newcomer sees the history", { skip, timeout: 600_000 }, async (t) => {
  const node = await TestNode.start(1, PATIENT_DEPLOYS);
  t.after(() => node.stop());
  await node.deployTemplate("chat", "js", "chat");
  const site = new Site(node.cluster, "chat.localhost");
  const browser = await site.startBrowser();
  t.after(() => browser.close());

  async function join(name, online) {
    const page = await browser.newPage();
    await page.goto(`${site.origin(0)}/?name=${name}`);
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
