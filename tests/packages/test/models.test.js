// `openai` and `ai` in a shard handler, against a mock model.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { skip, start } from "../../page/browser.js";
import { openChat } from "../chat-page.js";
import { startModel } from "../mocks/model.js";
import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const TOKENS = ["Grüße", " from", " the", " model", " 👋"];

describe("a shard handler", { timeout: 600_000 }, () => {
  let node, model, resetting, browser;

  before(async () => {
    [node, model] = [await TestNode.start(), await startModel()];
    resetting = await startMock((_, response) => response.socket.resetAndDestroy());
    await node.deploy("models", "handlers/models.ts", "--state-scope", "object", "--config", `MODEL_URL=${model.url}`, ...model.grant, ...resetting.grant);
    if (!skip) browser = await start();
  });
  after(async () => {
    model?.stop();
    resetting?.stop();
    await browser?.close();
    await node?.stop();
  });

  it("reports a reset connection as a network failure that packages recognize", async () => {
    async function failure(client) {
      resetting.requests.length = 0;
      return { ...(await node.call("models", "reset", "failure", { client, url: resetting.url })), attempts: resetting.requests.length };
    }
    const [ai, axios, pRetry] = [await failure("ai"), await failure("axios"), await failure("p-retry")];
    assert.deepEqual([ai.name, ai.attempts, axios.code, pRetry.attempts], ["AI_RetryError", 2, "ERR_NETWORK", 3]);
    assert.match(pRetry.cause, /^(ECONNRESET|UND_ERR_SOCKET)$/);
  });

  for (const client of ["openai", "ai"]) {
    it(`streams an answer with ${client} after a 429`, async () => {
      model.requests.length = 0;
      model.scripts.set("retry", { tokens: TOKENS, rejections: 1 });
      assert.equal(await node.call("models", client, client, "retry"), TOKENS.join(""));
      const sent = model.requests.map(({ headers, body }) => [headers.authorization, JSON.parse(body).stream]);
      assert.deepEqual(sent, [["Bearer test-key", true], ["Bearer test-key", true]]);
    });

    it(`sends each token from ${client} to a browser before the model produces the next`, { skip }, async () => {
      const key = `browser-${client}`;
      const page = await openChat(browser, node, key);
      async function* inStepWithPage() {
        for (const [index, token] of TOKENS.entries()) {
          yield token;
          await page.locator("#answer span").nth(index).waitFor({ state: "attached" });
        }
      }
      model.scripts.set("in step", { tokens: inStepWithPage() });
      assert.equal(await node.call("models", key, client, "in step"), TOKENS.join(""));
      await page.waitForFunction(() => document.title === "done");
      assert.deepEqual(await page.locator("#answer span").allTextContents(), TOKENS);
    });
  }
});
