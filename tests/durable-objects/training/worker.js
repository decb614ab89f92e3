// The Worker that trains the packaged binary. It is separate from the benchmarks, so that training does not bias them.

/* global WebSocketPair */

import { DurableObject } from "cloudflare:workers";

export class Room extends DurableObject {
  constructor(context, environment) {
    super(context, environment);
    context.storage.sql.exec("CREATE TABLE IF NOT EXISTS messages (id INTEGER PRIMARY KEY, text TEXT)");
  }

  async visits() {
    return (await this.ctx.storage.get("visits")) ?? 0;
  }

  async visit() {
    const visits = (await this.visits()) + 1;
    await this.ctx.storage.put("visits", visits);
    return visits;
  }

  post(text) {
    this.ctx.storage.sql.exec("INSERT INTO messages (text) VALUES (?)", text);
    return this.recent();
  }

  recent() {
    return this.ctx.storage.sql.exec("SELECT * FROM messages ORDER BY id DESC LIMIT 20").toArray();
  }

  async fetch(request) {
    if (!request.headers.has("upgrade")) return Response.json(await this.visit());
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(_sender, message) {
    for (const socket of this.ctx.getWebSockets()) socket.send(message);
  }
}

export default {
  async fetch(request, environment) {
    const [, action, name] = new URL(request.url).pathname.split("/");
    if (action === "echo") return new Response(await request.text());
    const room = environment.ROOMS.getByName(name);
    return action === "fetch" ? room.fetch(request) : Response.json(await room[action](await request.text()));
  },
};
