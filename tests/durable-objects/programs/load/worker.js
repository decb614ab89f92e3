// Objects and routes that each use up one resource of a node.

/* global WebSocketPair */

import { DurableObject } from "cloudflare:workers";

/** Longer than any test, so that only an eviction saves. */
const KEEP_ALIVE_MS = 3_600_000;
/** Just within the time that a flush covers. */
const DEBOUNCE_MS = 9000;

function compute(rounds) {
  let hash = 0;
  for (let round = Number(rounds); round > 0; round--) hash = (hash * 31 + round) | 0;
  return hash;
}

export class Thing extends DurableObject {
  async add() {
    const count = ((await this.ctx.storage.get("count")) ?? 0) + 1;
    await this.ctx.storage.put("count", count);
    return count;
  }

  async wait(url) {
    return (await fetch(url)).status;
  }

  compute(rounds) {
    return compute(rounds);
  }

  type(text) {
    this.text = text;
    setTimeout(() => {}, KEEP_ALIVE_MS);
    setTimeout(() => this.ctx.storage.put("text", text), DEBOUNCE_MS);
  }

  async texts() {
    return { inMemory: this.text, saved: await this.ctx.storage.get("text") };
  }

  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    server.send("joined");
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(sender, message) {
    if (message === "ping") return sender.send("pong");
    for (const [index, socket] of this.ctx.getWebSockets().entries()) {
      socket.send(message.startsWith("each") ? index + message : message);
    }
  }

  webSocketClose() {}
}

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const [, route, name] = url.pathname.split("/");
    const argument = url.searchParams.get("with");
    if (route === "room") return env.Thing.getByName(name).fetch(request);
    if (route === "proxy") return fetch(argument);
    if (route === "render") return Response.json(compute(argument));
    if (route === "echo") return new Response(request.body);
    if (route === "download") return new Response(new Uint8Array(Number(argument)));
    if (route === "upload") return Response.json((await request.arrayBuffer()).byteLength);
    try {
      return Response.json((await env.Thing.getByName(name)[route](argument)) ?? null);
    } catch (error) {
      return Response.json({ message: error.message, executed: error.executed }, { status: error.overloaded ? 503 : 500 });
    }
  },
};
