// A language model behind OpenAI's streaming chat completions API.

import { sendJson, startMock } from "./server.js";

/**
 * @typedef {object} Script The answer to one prompt.
 * @property {Iterable<string> | AsyncIterable<string>} tokens Each is sent as soon as it is produced.
 * @property {number} [rejections] The number of requests that get a 429 first.
 */

export async function startModel() {
  /** @type {Map<string, Script>} */
  const scripts = new Map();
  const mock = await startMock(async ({ path, body }, response) => {
    const script = path === "/v1/chat/completions" && scripts.get(JSON.parse(body).messages.at(-1).content);
    if (!script) return sendJson(response, 400, { error: { message: `unexpected request: ${path} ${body}` } });
    if (script.rejections > 0) {
      script.rejections -= 1;
      return sendJson(response, 429, { error: { message: "Rate limit reached", type: "requests" } }, { "retry-after-ms": "50" });
    }
    const send = (delta, finish_reason) => {
      const chunk = { id: "chatcmpl-1", object: "chat.completion.chunk", created: 1, model: "mock", choices: [{ index: 0, delta, finish_reason }] };
      response.write(`data: ${JSON.stringify(chunk)}\n\n`);
    };
    // Node.js sends these headers together with the first token.
    response.writeHead(200, { "content-type": "text/event-stream" });
    for await (const content of script.tokens) send({ role: "assistant", content }, null);
    send({}, "stop");
    response.end("data: [DONE]\n\n");
  });
  return { ...mock, scripts };
}
