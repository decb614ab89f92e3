// The objects that `cases.js` calls.

import { DurableObject, RpcTarget } from "cloudflare:workers";

import { describeError } from "../values.js";

export async function outcomeOf(run) {
  try {
    return (await run()) ?? null;
  } catch (error) {
    return describeError(error);
  }
}

export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Its compressed form takes several reads. */
export const GZIP_TEXT = Array.from({ length: 3000 }, (_, index) => (index * 2654435761) % 1e9).join();

function gzipResponse(encodeBody) {
  const plain = new Response(GZIP_TEXT).body;
  const body = encodeBody === "manual" ? plain.pipeThrough(new CompressionStream("gzip")) : plain;
  return new Response(body, { headers: { "content-encoding": "gzip" }, encodeBody });
}

/** Sends one event at once, and the others from an interval. */
function eventStream(count, onCancel) {
  let interval;
  const body = new ReadableStream({
    start(controller) {
      function send() {
        controller.enqueue(new TextEncoder().encode(`data: ${count}\n\n`));
        if (--count > 0) return;
        clearInterval(interval);
        controller.close();
      }
      interval = setInterval(send, 5);
      send();
    },
    cancel() {
      clearInterval(interval);
      onCancel();
    },
  });
  return new Response(body, { headers: { "content-type": "text/event-stream" } });
}

export class Legacy {
  constructor(state) {
    this.state = state;
  }

  async fetch() {
    return Response.json(await outcomeOf(() => this.state.storage.setAlarm(Date.now() + 1000)));
  }

  method() {}
}

/** The functions that `run` can execute. */
export const SCRIPTS = [];

export class Probe extends DurableObject {
  events = [];

  constructor(ctx, env) {
    super(ctx, env);
    ctx.blockConcurrencyWhile(async () => {
      this.events.push("blocking");
      await sleep(5);
      this.events.push("ready");
    });
    this.events.push("constructed");
  }

  get history() {
    return this.events;
  }

  echo(value) {
    this.events.push(value);
    return value;
  }

  fail() {
    throw Object.assign(new Error("no stock"), { name: "StockError", code: 7 });
  }

  target() {
    return new (class extends RpcTarget {})();
  }

  subscribe() {
    return eventStream(Infinity, () => this.events.push("cancelled"));
  }

  run(script) {
    return SCRIPTS[script](this.ctx, this.env, this);
  }

  async fetch(request) {
    if (request.method === "DELETE") throw new TypeError("not deletable");
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === "/redirect") return new Response(null, { status: Number(searchParams.get("status")), headers: { location: searchParams.get("to") ?? request.url } });
    if (pathname === "/describe") return Response.json([request.method, await request.text(), request.headers.get("authorization"), request.cf?.user, request.redirect]);
    if (pathname === "/gzip") return gzipResponse(searchParams.get("mode"));
    if (pathname === "/events") return eventStream(3);
    if (pathname === "/stream/interval") return this.subscribe();
    if (pathname === "/stream/silent") return new Response(new TransformStream().readable, { headers: { "content-type": "text/event-stream" } });
    if (pathname === "/slow") await sleep(1000);
    const headers = [["set-cookie", "a=1"], ["set-cookie", "b=2"], ["x-seen", `${request.method} ${request.url} ${[...request.headers.keys()].includes("x-given")}`]];
    return new Response(request.body, { status: 418, statusText: "Teapot", headers });
  }

  async alarm({ retryCount, isRetry }) {
    const { storage, id } = this.ctx;
    const runs = [...((await storage.get("runs")) ?? []), { retryCount, isRetry, name: id.name, during: await storage.getAlarm() }];
    await storage.put("runs", runs);
    if (runs.length === 1) throw new Error("the first attempt fails");
    if (runs.length === 2) await storage.setAlarm(new Date());
  }
}
