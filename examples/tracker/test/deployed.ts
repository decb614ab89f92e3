// Runs the scenario against a deployment: `npm run check -- URL`.
//
// With TRACKER_NODE=HOST:PORT, it connects there instead of resolving the URL's hostname. With `--webhooks`, it receives
// a webhook on loopback, which only the environment `local` can reach.

import { once } from "node:events";
import http, { type IncomingMessage } from "node:http";
import https from "node:https";
import type { AddressInfo } from "node:net";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

import type { FeedEvent } from "@shardloom/guest/testing";

import { type Browser, Receiver, runScenario } from "./scenario.ts";

/** How long messages and a webhook's first retry may take. */
const WAIT_MS_MAX = 60_000;
const POLL_MS = 100;

const site = new URL(process.argv[2] ?? "");
const node = `${site.protocol}//${process.env.TRACKER_NODE ?? site.host}`;

function client(): Browser {
  let cookie = "";

  // `fetch` cannot set the header `host`.
  async function request(method: string, path: string, accept: string, json?: unknown): Promise<IncomingMessage> {
    const headers = { host: site.host, accept, cookie };
    const sent = (site.protocol === "https:" ? https : http).request(node + path, { method, headers }).end(JSON.stringify(json));
    const [response] = await once(sent, "response");
    cookie = response.headers["set-cookie"]?.[0].split(";")[0] ?? cookie;
    return response;
  }

  return {
    async fetch(path, { method = "GET", json } = {}) {
      const response = await request(method, path, "*/*", json);
      return new Response((await text(response)) || null, { status: response.statusCode! });
    },

    async subscribe(path) {
      const response = await request("GET", path, "text/event-stream");
      if (response.statusCode !== 200) throw new Error(await text(response));
      const events: FeedEvent[] = [];
      let name = "";
      const lines = createInterface({ input: response }).on("line", (line) => {
        const [, field, value = ""] = /^(\w+): ?(.*)$/.exec(line) ?? [];
        if (field === "event") name = value;
        if (field === "data") events.push({ name, data: JSON.parse(value) });
      });
      return { received: () => events.splice(0), close: () => void (lines.close(), response.destroy()) };
    },
  };
}

async function eventually(check: () => unknown): Promise<void> {
  for (const deadline = Date.now() + WAIT_MS_MAX; ; await setTimeout(POLL_MS)) {
    try {
      return void (await check());
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

async function listen(): Promise<Receiver> {
  const server = http.createServer(async (request, response) => {
    response.writeHead(receiver.receive(new Headers(request.headers as Record<string, string>), await text(request))).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const receiver = new Receiver(`http://127.0.0.1:${(server.address() as AddressInfo).port}/hook`);
  return receiver;
}

await runScenario({ client, eventually, ...(process.argv.includes("--webhooks") && { receiver: await listen() }) });
console.log(`${site.origin} has passed the check`);
process.exit();
