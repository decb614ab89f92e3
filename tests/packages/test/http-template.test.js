// The page of `shardloom new --lang ts --template http`, in Chromium.

import assert from "node:assert/strict";
import { test } from "node:test";

import { skip, start } from "../../page/browser.js";
import { PATIENT_DEPLOYS } from "../../page/nodes.js";
import { Relay } from "../../page/relay.js";
import { TestNode } from "../node.js";

test("a slow or broken connection neither repeats, erases nor misplaces a note", { skip, timeout: 600_000 }, async (t) => {
  const node = await TestNode.start(1, PATIENT_DEPLOYS);
  t.after(() => node.stop());
  await node.deployTemplate("notes", "ts", "http");
  const [browser, relay] = [await start(), await Relay.start(node.url(""))];
  t.after(() => browser.close());
  t.after(() => relay.close());
  const page = await browser.newPage();
  const [owner, note, add] = [page.getByLabel("Owner"), page.getByLabel("Note"), page.getByRole("button")];
  const notes = () => page.getByRole("listitem").allTextContents();
  await page.goto(`${relay.origin()}/w/notes/`, { waitUntil: "networkidle" });

  relay.stall();
  await note.fill("first");
  await add.dblclick();
  await note.fill("second");
  relay.resume();
  await page.getByRole("listitem").first().waitFor();
  await add.click();
  await page.getByText("second").waitFor();
  assert.deepEqual(await notes(), ["first", "second"]);

  relay.reset();
  await owner.fill("bob");
  await owner.blur();
  await page.getByRole("alert").getByText("Failed to fetch").waitFor();
  assert.deepEqual(await notes(), []);
});
