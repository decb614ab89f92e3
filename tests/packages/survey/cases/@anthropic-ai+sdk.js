import Anthropic from "@anthropic-ai/sdk";

export const work = "Stream a message";
export const expected = "Hello, world";

export function run(mock) {
  const client = new Anthropic({ apiKey: "test-key", baseURL: mock });
  return client.messages.stream({ model: "mock", max_tokens: 16, messages: [{ role: "user", content: "Hi" }] }).finalText();
}
