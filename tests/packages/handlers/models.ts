// Streams a model's answer to the object's subscribers, with `openai` or with `ai`.

import { createOpenAI } from "@ai-sdk/openai";
import { config, json, methods, reply, state } from "@shardloom/guest";
import * as feed from "@shardloom/guest/feed";
import { generateText, streamText } from "ai";
import axios from "axios";
import OpenAI from "openai";
import pRetry from "p-retry";

const settings = () => ({ apiKey: "test-key", baseURL: `${config("MODEL_URL")}/v1` });

export const handler = methods({
  view: () => reply(state.getText("answer") ?? "", { "shardloom-feed": "*" }),

  async openai(request) {
    const messages = [{ role: "user" as const, content: String(request.json()) }];
    let answer = "";
    for await (const chunk of await new OpenAI(settings()).chat.completions.create({ model: "mock", messages, stream: true })) {
      const token = chunk.choices[0]?.delta.content;
      if (token) feed.hint("token", token);
      answer += token ?? "";
    }
    return commit(answer);
  },

  async ai(request) {
    const result = streamText({ model: createOpenAI(settings()).chat("mock"), prompt: String(request.json()) });
    for await (const token of result.textStream) feed.hint("token", token);
    return commit(await result.text);
  },

  /** Returns the error that a package reports for a URL that fails. */
  async failure(request) {
    const { client, url } = request.json() as { client: "ai" | "axios" | "p-retry"; url: string };
    const clients = {
      ai: () => generateText({ model: createOpenAI({ ...settings(), baseURL: url }).chat("mock"), prompt: "hi", maxRetries: 1 }),
      axios: () => axios.get(url),
      "p-retry": () => pRetry(() => fetch(url), { retries: 2, minTimeout: 1 }),
    };
    const error = await clients[client]().then(() => ({}), (thrown) => thrown);
    return json({ name: error.name, code: error.code, cause: error.cause?.code });
  },
});

function commit(answer: string) {
  state.set("answer", answer);
  feed.publish("done", answer);
  return json(answer);
}
