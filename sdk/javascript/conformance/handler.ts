// The conformance guest in TypeScript; ../../CONFORMANCE.md says what each method does.

/// <reference lib="dom" />
/// <reference lib="dom.asynciterable" />

import {
  Conflict,
  config,
  Failed,
  Invalid,
  json,
  log,
  methods,
  NotFound,
  place,
  reply,
  type Request,
  state,
  text,
} from "../src/index.js";
import { erase } from "../src/erasure.js";
import * as feed from "../src/feed.js";
import * as messages from "../src/messages.js";
import { ask, AskError } from "../src/questions.js";
import * as timers from "../src/timers.js";
import { sqlMethods } from "./sql.js";

const sql = sqlMethods((message) => new Failed(message));

export const handler = methods({
  echo: ({ headers, body }) => reply(body, headers),
  put: ({ key, body }) => state.set(key, body),
  get: ({ key }) => {
    const value = state.get(key);
    if (value === undefined) throw new NotFound("nothing is kept under this key");
    return value;
  },
  delete: ({ key }) => state.delete(key),
  scan: ({ body }) => json([...state.scan({ prefix: body })].map((row) => row.keyText())),
  last: ({ body }) => [...state.scan({ prefix: body, reverse: true, limit: 3 })].map((row) => row.text()).join(""),
  rollback: ({ key, body }) => {
    state.set(key, body);
    throw new Failed("rolled back");
  },
  invalid: (request) => {
    throw new Invalid(request.text());
  },
  "not-found": (request) => {
    throw new NotFound(request.text());
  },
  conflict: (request) => {
    throw new Conflict(request.text());
  },
  failed: (request) => {
    throw new Failed(request.text());
  },
  large: (request) => new Uint8Array(decimal(request)).fill("x".charCodeAt(0)),
  place: () => {
    const { shard, shardCount, epoch, node, workload, version } = place();
    return json({ shard, shard_count: shardCount, epoch, node, workload, version });
  },
  config: (request) => {
    const value = config(request.text());
    if (value === undefined) throw new NotFound("there is no such setting");
    return text(value);
  },
  later: (request) => timers.set("later", { after: decimal(request) }, "put", "fired"),
  repeat: (request) => timers.repeat("later", { every: "1 second", first: "00:00", zone: request.text() }, "put", "fired"),
  timers: () => json(timers.all().map((timer) => timer.name)),
  cancel: () => text(String(timers.cancel("later"))),
  erase,
  send: ({ key, body }) => messages.send(`${key}-sent`, "put", body),
  ask: (request) => {
    try {
      return ask(request.text(), "get");
    } catch (error) {
      throw error instanceof AskError ? new Failed(`${error.code}: ${error.words}`) : error;
    }
  },
  view: ({ key }) => reply(state.get(key), { "shardloom-feed": "*" }),
  publish: (request) => {
    const data = request.text();
    feed.hint("soon", data);
    state.set(request.key, data);
    feed.publish("put", data);
    feed.recheck("*");
  },
  "publish-binary": ({ body }) => {
    feed.hint("soon", body);
    feed.publish("put", body);
  },
  socket: (request) => reply(`${request.frame ?? "none"} ${request.param("name") ?? ""}`, { "shardloom-feed": "*" }),
  fetch: async (request) => {
    state.set(request.key, "before");
    const { response, body } = await relay(request.text()).catch((error: unknown) => {
      throw error instanceof TypeError ? new Failed(error.message) : error;
    });
    state.set(`${request.key}/after`, body);
    if (response.status !== 200) throw new Failed(`status ${response.status}`);
    return reply(`${response.headers.get("x-theirs")} ${body}`);
  },
  sleep: (request) => new Promise<void>((resolve) => setTimeout(resolve, decimal(request))),
  sql: (request) => sql.firstValue(request.text()),
  "sql-copy": (request) => sql.copy(request.text()),
  "sql-insert": (request) => sql.insert(request.text()),
  "sql-rollback": (request) => {
    sql.insert(request.text());
    throw new Failed("rolled back");
  },
  log: (request) => log.info(request.text(), "conformance"),
  trap: () => {
    throw new Error("as asked");
  },
  spin: () => {
    for (;;) {
      // Until the host ends it.
    }
  },
  alloc: (request) => {
    const bytes = Math.max(decimal(request), 1);
    for (const kept = []; ; ) kept.push(new Uint8Array(bytes).fill(1));
  },
});

/** Posts to the URL, and sends each chunk of the response as an ephemeral event. */
async function relay(url: string) {
  const response = await fetch(url, { method: "POST", headers: { "x-mine": "sent" }, body: "ping" });
  const decoder = new TextDecoder();
  let body = "";
  for await (const chunk of response.body ?? []) {
    feed.hint("chunk", chunk);
    body += decoder.decode(chunk, { stream: true });
  }
  return { response, body };
}

function decimal(request: Request): number {
  const body = request.text();
  if (!/^[0-9]{1,9}$/.test(body)) throw new Invalid("the body must be a decimal below 10^9");
  return Number(body);
}
