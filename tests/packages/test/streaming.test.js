// The chat of `examples/agent` on three nodes, with a mock model.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe, it } from "node:test";

import { WebSocket } from "ws";

import { Client, TextAssembler } from "../../../sdk/client-javascript/client.js";
import { skip, start as startBrowser } from "../../page/browser.js";
import { PATIENT_DEPLOYS, example, until } from "../../page/nodes.js";
import { Relay } from "../../page/relay.js";
import { startModel } from "../mocks/model.js";
import { TestNode } from "../node.js";

describe("a streamed answer", { timeout: 900_000 }, () => {
  let node, model, client;

  before(async () => {
    model = await startModel();
    node = await TestNode.start(3, PATIENT_DEPLOYS);
    await node.cluster.command("deploy", example("agent"));
    client = new Client([0, 1, 2].map((index) => node.cluster.url(index)), { triesMax: 100 });
    await node.deploy("chat", "handlers/guarded-chat.ts", "--config", `OPENAI_BASE_URL=${model.url}/v1`, "--config", "OPENAI_API_KEY=test-key", ...model.grant);
  });
  after(async () => {
    model?.stop();
    await node?.stop();
  });

  /** Each request for the prompt gets "attempt N", and the rest once the returned function is called. */
  function holdAnswer(prompt) {
    let [attempts, release] = [0];
    const released = new Promise((resolve) => (release = resolve));
    async function* tokens() {
      yield* ["attempt ", String(++attempts)];
      await released;
      yield " done";
    }
    model.scripts.set(prompt, { tokens: { [Symbol.asyncIterator]: tokens } });
    return release;
  }

  async function connect(test, key, name) {
    const socket = Object.assign(new WebSocket(node.url(`/v1/call/chat/${key}?name=${name}`).replace("http", "ws")), { messages: [] });
    socket.on("message", (data) => socket.messages.push(JSON.parse(data)));
    test.after(() => socket.terminate());
    await once(socket, "open");
    return socket;
  }

  async function subscribe(test, query) {
    const [subscription, updates] = [query.subscribe(), []];
    test.after(() => subscription.close());
    await subscription.next();
    void (async () => {
      for await (const update of subscription) if (update.kind !== "state") updates.push(update.data);
    })();
    return updates;
  }

  function textOf(parts) {
    const assembler = new TextAssembler();
    for (const part of parts) assembler.add(part);
    return assembler.text;
  }

  it("appears in a browser, survives a reload, and is kept after a stop", { skip }, async (test) => {
    const browser = await startBrowser();
    test.after(() => browser.close());
    const page = await browser.newPage();
    const partial = page.locator("output").getByText("attempt 1", { exact: true });
    async function ask(prompt) {
      const release = holdAnswer(prompt);
      await page.getByLabel("Question").fill(prompt);
      await page.getByRole("button", { name: "Ask" }).click();
      await partial.waitFor();
      return release;
    }
    await page.goto(node.url("/w/assistant/"));
    const release = await ask("reload");
    await page.reload();
    await partial.waitFor();
    release();
    await page.locator("li").getByText("attempt 1 done").waitFor();

    await ask("stop");
    await page.getByRole("button", { name: "Stop" }).click();
    await until("the closed request", () => model.requests.at(-1).abortedAt);
    await page.reload();
    await page.getByText("attempt 1 (stopped)").waitFor();
    assert.equal(model.requests.length, 2);
  });

  it("keeps a question in the input until the chat has it", { skip }, async (test) => {
    const [browser, relay] = [await startBrowser(), await Relay.start(node.url(""))];
    test.after(() => browser.close());
    test.after(() => relay.close());
    holdAnswer("kept")();
    const page = await browser.newPage();
    const [question, ask] = [page.getByLabel("Question"), page.getByRole("button", { name: "Ask" })];
    await page.goto(`${relay.origin()}/w/assistant/?chat=relayed`);
    await question.fill("kept");
    await ask.click({ trial: true });
    relay.stall();
    await ask.click();
    relay.reset();
    await page.getByRole("alert").getByText("Reconnecting…").waitFor();
    assert.equal(await question.inputValue(), "kept");
    relay.resume();
    await ask.dblclick();
    await page.locator("li").getByText("attempt 1 done").waitFor();
    assert.deepEqual(await page.locator("li").allTextContents(), ["kept", "attempt 1 done"]);
    assert.deepEqual([await question.inputValue(), await page.getByRole("alert").textContent()], ["", ""]);
  });

  it("reaches only accepted sockets, and is not stopped by an unauthorized one", async (test) => {
    const [chat, release] = [client.object("chat", "guarded"), holdAnswer("guarded")];
    const [ada, eve, events] = [await connect(test, "guarded", "ada"), await connect(test, "guarded", "eve"), await subscribe(test, chat.everything)];
    await until("the connect hook", () => eve.messages.length > 0);
    await chat.ban("eve");
    ada.send(JSON.stringify({ ask: "guarded" }));
    await until("the first tokens", () => textOf(ada.messages.flatMap(({ part }) => part ?? [])) === "attempt 1");
    const rejected = await connect(test, "guarded", "rejected");
    eve.send(JSON.stringify({ stop: "" }));
    const count = ada.messages.length;
    await until("two repetitions", () => ada.messages.length >= count + 2);
    release();
    assert.equal((await once(rejected, "close"))[0], 1008);
    assert.deepEqual([rejected.messages, (await chat.history()).at(-1)], [[], { role: "assistant", content: "attempt 1 done" }]);
    assert.ok(events.length > 0 && events.every((data) => "offset" in data), JSON.stringify(events));
  });

  it("is stopped by a message that follows waiting ones", async (test) => {
    holdAnswer("overtaken");
    model.scripts.set("next", { tokens: ["answer"] });
    const [chat, socket] = [client.object("chat", "overtaken"), await connect(test, "overtaken", "ada")];
    socket.send(JSON.stringify({ ask: "overtaken" }));
    await until("the first tokens", () => textOf(socket.messages.flatMap(({ part }) => part ?? [])) === "attempt 1");
    for (const message of [{ ask: "next" }, { ask: "last" }, { stop: "cut" }]) socket.send(JSON.stringify(message));
    const contents = async () => (await chat.history()).map(({ content }) => content).filter((content) => !["", "answer"].includes(content));
    await until("the waiting messages", async () => (await contents()).includes("last"));
    assert.deepEqual(await contents(), ["overtaken", "cut", "next", "last"]);
  });

  it("is complete for a late subscriber, and restarts after a failover", async (test) => {
    const [release, socket] = [holdAnswer("failover"), await connect(test, "failover", "ada")];
    socket.send(JSON.stringify({ ask: "failover" }));
    await until("the first tokens", () => textOf(socket.messages.flatMap(({ part }) => part ?? [])) === "attempt 1");
    const parts = await subscribe(test, client.object("chat", "failover").history);
    await until("the whole text", () => textOf(parts) === "attempt 1");
    await node.cluster.kill(await node.owner("chat", "failover", "history"));
    await until("the second attempt", () => textOf(parts) === "attempt 2");
    release();
  });
});
