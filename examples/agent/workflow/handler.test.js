import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Agent from "./handler.ts";
import Mailbox from "../mailbox/handler.ts";

const COMPLETIONS = "https://model.example.com/v1/chat/completions";

const agent = world.object(Agent, "offer-1");

/** Makes the model stream these tokens, 100 ms apart, and then end or fail. */
function modelAnswers(tokens, error = undefined) {
  const chunks = tokens.map((content) => `data: ${JSON.stringify({ choices: [{ delta: { content } }] })}\n\n`);
  world.answers(COMPLETIONS, { headers: { "content-type": "text/event-stream" }, body: error ? chunks : [...chunks, "data: [DONE]\n\n"], error, delay: 100 });
}

const tokens = () => agent.$events().filter(({ name }) => name === "token").map(({ data }) => [data.offset, data.text]);
const emails = () => world.messages().map(({ workload, key, method, body }) => [workload, key, method, ...JSON.parse(Buffer.from(body))]);

beforeEach(async () => {
  world.reset();
  world.config = { OPENAI_API_KEY: "test-key", OPENAI_BASE_URL: "https://model.example.com/v1" };
  world.grants = ["call:mailbox", "http:model.example.com"];
  modelAnswers(["Dear", " Ada"]);
  await agent.start("ada", "Write an offer", "1m");
});

test("streams a draft, and sends it after the approval and the delay", async () => {
  await world.advance(0);
  assert.deepEqual(tokens(), [[0, "Dear"], [4, " Ada"]]);
  assert.deepEqual(await agent.draft(), { text: "Dear Ada", completions: 1 });

  modelAnswers(["Offer"]);
  await agent.signal("approved", true);
  await world.advance("59s");
  assert.deepEqual(emails(), []);
  await world.advance("1s");
  assert.deepEqual(emails(), [["mailbox", "ada", "deliver", { subject: "Offer", body: "Dear Ada" }]]);
  assert.equal((await agent.status()).result, "sent");
});

test("a broken stream is retried with the same idempotency key, and counted once", async () => {
  modelAnswers(["Hello"], "connection-terminated");
  await world.advance(0);
  assert.deepEqual(await agent.draft(), { text: null, completions: 0 });

  modelAnswers(["Dear", " Ada"]);
  await world.advance("2s");
  assert.deepEqual(tokens(), [[0, "Hello"], [0, "Dear"], [4, " Ada"]]);
  assert.deepEqual(await agent.draft(), { text: "Dear Ada", completions: 1 });
  const key = `${(await agent.status()).id}:draft:0`;
  assert.deepEqual(world.fetched().map(({ headers }) => new Headers(headers).get("idempotency-key")), [key, key]);
});

test("a wrong API key fails the run without a retry", async () => {
  world.answers(COMPLETIONS, { status: 401, json: { error: { message: "Incorrect API key" } } });
  await world.advance("1h");
  assert.match((await agent.status()).error, /step "draft" failed: .*Incorrect API key/);
  assert.equal(world.fetched().length, 1);
});

test("a request for which the node has no connection uses no attempt", async () => {
  world.answers(COMPLETIONS, { error: "connection-limit-reached" });
  await world.advance(0);
  const { step } = await agent.status();
  assert.deepEqual([step.status, step.attempts], ["retrying", 0]);
});

for (const [name, act, expected] of [
  ["a rejection", () => agent.signal("approved", false), "completed"],
  ["a day without an answer", () => {}, "completed"],
  ["a cancellation during the delay", () => agent.signal("approved", true).then(() => world.advance("30s")).then(() => agent.cancel()), "cancelled"],
]) {
  test(`nothing is sent after ${name}`, async () => {
    await world.advance(0);
    await act();
    await world.advance("2d");
    assert.deepEqual([(await agent.status()).status, emails()], [expected, []]);
  });
}

test("clients cannot put an email into a mailbox", async () => {
  world.reset();
  await assert.rejects(world.object(Mailbox, "ada").deliver({ subject: "", body: "" }), /no public method/);
});
