// The conformance guest of wasi:http in TypeScript; ../../CONFORMANCE.md says what each method does.

import { bucket, config, HttpError, log, Request, Response, serve } from "../src/http.js";
import { erase } from "../src/erasure.js";
import * as feed from "../src/feed.js";
import * as messages from "../src/messages.js";
import { place } from "../src/place.js";
import { ask, AskError } from "../src/questions.js";
import * as timers from "../src/timers.js";
import { sqlMethods } from "./sql.js";

const kept = bucket("kept");
const sql = sqlMethods((message) => new HttpError(422, message));

const methods: Record<string, (request: Request, key: string) => Response | string | Uint8Array> = {
  echo: ({ headers, body }) => new Response(body, { headers: headers.filter(([name]) => name.startsWith("x-")) }),
  put: ({ body }, key) => {
    kept.set(key, body);
    return "";
  },
  get: (_, key) => {
    const value = kept.get(key);
    if (value === undefined) throw new HttpError(404, "nothing is kept under this key");
    return value;
  },
  delete: (_, key) => {
    kept.delete(key);
    return "";
  },
  scan: (request) => {
    const prefix = request.text();
    return Response.json([...kept.keys()].filter((key) => key.startsWith(prefix)));
  },
  last: (request) => [...kept.scan({ prefix: request.text(), reverse: true, limit: 3 })].map((row) => row.text()).join(""),
  rollback: ({ body }, key) => {
    kept.set(key, body);
    throw new HttpError(500, "rolled back");
  },
  invalid: (request) => refuse(400, request),
  "not-found": (request) => refuse(404, request),
  conflict: (request) => refuse(409, request),
  failed: (request) => refuse(422, request),
  large: (request) => new Uint8Array(decimal(request)).fill("x".charCodeAt(0)),
  place: () => {
    const { shard, shardCount, epoch, node, workload, version } = place();
    return Response.json({ shard, shard_count: shardCount, epoch, node, workload, version });
  },
  config: (request) => {
    const value = config(request.text());
    if (value === undefined) throw new HttpError(404, "there is no such setting");
    return value;
  },
  later: (request, key) => {
    timers.set("later", { after: decimal(request) }, `/${encodeURIComponent(key)}/put`, "fired");
    return "";
  },
  repeat: (request, key) => {
    const dates = { every: "1 second", first: "00:00", zone: request.text() };
    timers.repeat("later", dates, `/${encodeURIComponent(key)}/put`, "fired");
    return "";
  },
  timers: () => Response.json(timers.all().map((timer) => timer.name)),
  cancel: () => String(timers.cancel("later")),
  erase: () => {
    erase();
    return "";
  },
  send: ({ body }, key) => {
    const other = `${key}-sent`;
    messages.send(other, `/${encodeURIComponent(other)}/put`, body);
    return "";
  },
  ask: (request) => {
    const other = request.text();
    try {
      return ask(other, `/${encodeURIComponent(other)}/get`);
    } catch (error) {
      throw error instanceof AskError ? new HttpError(422, `${error.code}: ${error.words}`) : error;
    }
  },
  view: (_, key) => new Response(kept.get(key), { headers: { "shardloom-feed": "*" } }),
  publish: (request, key) => {
    const data = request.text();
    feed.hint("soon", data);
    kept.set(key, data);
    feed.publish("put", data);
    feed.recheck("*");
    return "";
  },
  sql: (request) => sql.firstValue(request.text()),
  "sql-copy": (request) => sql.copy(request.text()),
  "sql-insert": (request) => sql.insert(request.text()),
  "sql-rollback": (request) => {
    sql.insert(request.text());
    throw new HttpError(500, "rolled back");
  },
  log: (request) => {
    log.info(request.text(), "conformance");
    return "";
  },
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
};

export const handler = serve((request) => {
  const [key = "", method = ""] = request.segments;
  const answer = Object.hasOwn(methods, method) ? methods[method] : undefined;
  if (answer === undefined) throw new HttpError(400, `there is no method ${JSON.stringify(method)}`);
  return answer(request, key);
});

function refuse(status: number, request: Request): never {
  throw new HttpError(status, request.text());
}

function decimal(request: Request): number {
  const body = request.text();
  if (!/^[0-9]{1,9}$/.test(body)) throw new HttpError(400, "the body must be a decimal below 10^9");
  return Number(body);
}
