// One mock for all the services that the surveyed clients use.

import { createHash, createHmac } from "node:crypto";

import { sendJson, startMock } from "../mocks/server.js";

const ANTHROPIC_EVENTS = [
  { type: "message_start", message: { id: "msg_1", type: "message", role: "assistant", content: [], usage: { input_tokens: 1, output_tokens: 0 } } },
  { type: "content_block_start", index: 0, content_block: { type: "text", text: "" } },
  ...["Hello", ", world"].map((text) => ({ type: "content_block_delta", index: 0, delta: { type: "text_delta", text } })),
  { type: "content_block_stop", index: 0 },
  { type: "message_delta", delta: { stop_reason: "end_turn" }, usage: { output_tokens: 2 } },
  { type: "message_stop" },
];

/** Checks an AWS Signature Version 4 that was created with the secret `test-secret`. */
function hasAwsSignature({ method, headers }, url) {
  const [, scope, names, signature] = /Credential=test-id\/(\S+), ?SignedHeaders=(\S+), ?Signature=(\w+)/.exec(headers.authorization) ?? [];
  if (scope === undefined) return false;
  url.searchParams.sort();
  const signedHeaders = names.split(";").map((name) => `${name}:${headers[name]}\n`);
  const canonical = [method, url.pathname, url.searchParams, signedHeaders.join(""), names, headers["x-amz-content-sha256"]].join("\n");
  const signed = ["AWS4-HMAC-SHA256", headers["x-amz-date"], scope, createHash("sha256").update(canonical).digest("hex")].join("\n");
  const mac = [...scope.split("/"), signed].reduce((key, part) => createHmac("sha256", key).update(part).digest(), "AWS4test-secret");
  return mac.toString("hex") === signature;
}

export function startServices() {
  const objects = new Map();
  let flakyRequests = 0;

  function serveBucket(request, url, response) {
    const key = url.pathname.slice("/bucket/".length);
    if (!hasAwsSignature(request, url)) return response.writeHead(403).end("<Error><Code>SignatureDoesNotMatch</Code></Error>");
    if (request.method === "PUT") return objects.set(key, request.body), response.end();
    const contents = [...objects.keys()].map((name) => `<Contents><Key>${name}</Key></Contents>`);
    response.end(key === "" ? `<ListBucketResult>${contents.join("")}</ListBucketResult>` : objects.get(key));
  }

  return startMock((request, response) => {
    const { method, path, body } = request;
    const url = new URL(path, "http://127.0.0.1");
    if (url.pathname.startsWith("/bucket/")) return serveBucket(request, url, response);
    switch (url.pathname) {
      case "/echo":
        return sendJson(response, 200, { method, path, body });
      case "/flaky":
        return flakyRequests++ % 2 === 0 ? sendJson(response, 503, {}) : sendJson(response, 200, { method, path, body });
      case "/rest/v1/users":
        return sendJson(response, 200, [{ filter: url.searchParams.get("name") }]);
      case "/slack/chat.postMessage":
        return sendJson(response, 200, { ok: true, channel: new URLSearchParams(body).get("channel") });
      case "/v1/messages":
        response.writeHead(200, { "content-type": "text/event-stream" });
        return response.end(ANTHROPIC_EVENTS.map((event) => `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`).join(""));
      default:
        return sendJson(response, 404, {});
    }
  });
}
