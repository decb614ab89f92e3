// Measures the time from a model's first token to its appearance in a page in Chromium.
//
// The clock starts when the mock model writes the response headers and the token to its loopback socket, and
// stops when the page has added the token to its document.

import { setTimeout as sleep } from "node:timers/promises";

import { start } from "../../page/browser.js";
import { openChat } from "../chat-page.js";
import { startModel } from "../mocks/model.js";
import { TestNode } from "../node.js";

const ROUNDS = 20;
/** The time that the model takes before each token. */
const TOKEN_MS = 200;

const [node, model, browser] = [await TestNode.start(), await startModel(), await start()];
try {
  await node.deploy("models", "handlers/models.ts", "--state-scope", "object", "--config", `MODEL_URL=${model.url}`, ...model.grant);
  for (const client of ["openai", "ai"]) {
    const delays = [];
    for (let round = 0; round < ROUNDS; round++) {
      const key = `${client}-${round}`;
      const page = await openChat(browser, node, key);
      let sentAt;
      async function* tokens() {
        await sleep(TOKEN_MS);
        sentAt = Date.now();
        yield "first";
        await sleep(TOKEN_MS);
        yield " second";
      }
      model.scripts.set(key, { tokens: tokens() });
      await node.call("models", key, client, key);
      delays.push(Number(await page.locator("#answer span").first().getAttribute("data-shown-at")) - sentAt);
      await page.close();
    }
    const sorted = delays.toSorted((one, other) => one - other);
    console.log(`${client}: first call ${delays[0]} ms, median ${sorted[ROUNDS / 2]} ms, maximum ${sorted.at(-1)} ms (${ROUNDS} objects)`);
  }
} finally {
  model.stop();
  await browser.close();
  await node.stop();
}
