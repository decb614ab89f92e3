// A stand-in for OpenAI's streaming chat completions API, which answers one word at a time.

/// <reference types="node" />

import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const PORT = 8025;
const TOKEN_MS = 300;
const SUBJECT = "Our offer";
const DRAFT = "Dear Ada, thank you for your interest. We can deliver forty crates of tea by Friday, at last year's price.";

createServer(async (request, response) => {
  const answer = (await text(request)).includes("subject line") ? SUBJECT : DRAFT;
  response.writeHead(200, { "content-type": "text/event-stream" });
  for (const content of answer.split(/(?= )/)) {
    if (response.closed) return console.log("the client closed the connection");
    response.write(`data: ${JSON.stringify({ choices: [{ index: 0, delta: { content } }] })}\n\n`);
    await sleep(TOKEN_MS);
  }
  response.end("data: [DONE]\n\n");
}).listen(PORT, "127.0.0.1", () => console.log(`listening on http://127.0.0.1:${PORT}/v1`));
