// The chat template's class and page, with two browser tabs.

import assert from "node:assert/strict";
import { test } from "node:test";

import { skip } from "../../page/browser.js";
import { PATIENT_DEPLOYS } from "../../page/nodes.js";
import { Relay } from "../../page/relay.js";
import { TestNode } from "../node.js";
import { Site } from "../site.js";

test("two tabs chat, and a newcomer sees the history, and no message vanishes", { skip, timeout: 600_000 }, async (t) => {
  const node = await TestNode.start(1, PATIENT_DEPLOYS);
  t.after(() => node.stop());
  await node.deployTemplate("chat", "js", "chat");
  const site = new Site(node.cluster, "chat.localhost");
  const browser = await site.startBrowser();
  t.after(() => browser.close());

  async function join(name, online, origin = site.origin(0)) {
    const page = await browser.newPage();
    await page.goto(`${origin}/?name=${name}`);
    await page.getByText(`${online} online`).waitFor();
    return page;
  }
  async function say(page, text) {
    await page.getByRole("textbox", { name: "Message" }).fill(text);
    await page.getByRole("button").click();
  }

  const ada = await join("Ada", 1);
  await say(ada, "<b>Hello</b>");
  await ada.getByText("Ada: <b>Hello</b>").waitFor();
  const bob = await join("Bob", 2);
  await say(bob, "Grüße");
  await ada.getByText("Grüße").waitFor();
  await bob.getByText("Bob: Grüße").waitFor();
  await bob.getByText("sending").waitFor({ state: "detached" });
  for (const page of [ada, bob]) assert.deepEqual(await page.getByRole("listitem").allTextContents(), ["Ada: <b>Hello</b>", "Bob: Grüße"]);
  await bob.close();
  await ada.getByText("1 online").waitFor();

  const relay = await Relay.start(node.cluster.url(0));
  t.after(() => relay.close());
  const cy = await join("Cy", 2, relay.origin("chat.localhost"));
  relay.stall();
  await say(cy, "lost");
  await cy.getByText("lost (sending…)").waitFor();
  relay.reset();
  await cy.getByText("Reconnecting…").waitFor();
  await say(cy, "offline");
  assert.equal(await cy.getByRole("textbox", { name: "Message" }).inputValue(), "offline");
  relay.resume();
  await cy.getByText("online").waitFor();
  await cy.getByText("lost (not confirmed)").waitFor();

  await cy.getByRole("textbox", { name: "Message" }).evaluate((input) => input.removeAttribute("maxlength"));
  await say(cy, "x".repeat(1001));
  await cy.getByText(/^x{1001} \(not confirmed: .*at most 1,000/).waitFor();
});
