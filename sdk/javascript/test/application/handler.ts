// A gateway that lets the tests call any object.

import { CallError, forward, listKeys, object } from "../../../client-javascript/gateway.js";
import { settings } from "./settings.ts";

type Call = { workload: string; key: string; method: string; args?: unknown[]; idempotencyKey?: string };

async function send({ workload, key, method, args = [], idempotencyKey }: Call, subject: string | undefined) {
  try {
    return await object(workload, key, { subject })[method]!.with({ idempotencyKey, signal: AbortSignal.timeout(1000) })(...args);
  } catch (error) {
    if (error instanceof CallError) return { error: error.code };
    throw error;
  }
}

export default {
  async fetch(request: Request, _env: unknown, context: { waitUntil(task: Promise<unknown>): void }) {
    const url = new URL(request.url);
    const subject = /user=(\w+)/.exec(request.headers.get("cookie") ?? "")?.[1];
    switch (url.pathname) {
      case "/login":
        return new Response(null, { status: 204, headers: { "set-cookie": `user=${await request.text()}; Max-Age=60` } });
      case "/calls":
        return Response.json(await Promise.all(((await request.json()) as Call[]).map((call) => send(call, subject))));
      case "/live":
        return subject ? forward(request, "orders", "acme", { subject, method: "list", args: [1] }) : new Response("log in", { status: 401 });
      case "/socket":
        return forward(request, "stock", "acme", { subject, params: { item: "tea" } });
      case "/keys":
        return Response.json(await listKeys("stock", { prefix: "a" }));
      case "/late":
        context.waitUntil(Promise.reject(new Error("too late")));
        return new Response("early");
      default:
        return Response.json({ ...settings, reads: ++settings.reads, origin: url.origin, subject });
    }
  },
};
