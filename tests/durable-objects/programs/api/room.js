// WebSockets, with and without hibernation.

import { DurableObject } from "cloudflare:workers";

/* global WebSocketPair, WebSocketRequestResponsePair */

export class Room extends DurableObject {
  async fetch({ url, headers }) {
    const { searchParams } = new URL(url);
    if (searchParams.has("delay")) await scheduler.wait(Number(searchParams.get("delay")));
    if (searchParams.has("reject")) return new Response("members only", { status: 403 });
    const [client, socket] = Object.values(new WebSocketPair());
    if (searchParams.has("listen")) {
      socket.accept();
      socket.addEventListener("message", ({ data }) => socket.send(searchParams.has("echo") ? data : data.constructor.name));
    } else {
      this.ctx.acceptWebSocket(socket, searchParams.getAll("tag"));
      this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair("ping", "pong"));
      socket.serializeAttachment(new Map([["padding", "x".repeat(16_000)]]));
    }
    socket.send(JSON.stringify([url, ...["x-user", "x-role", "cookie", "authorization"].map((name) => headers.get(name))]));
    if (searchParams.has("delay")) socket.send(`${Date.now()}`);
    const protocol = searchParams.get("protocol");
    return new Response(null, { status: 101, webSocket: client, headers: protocol ? { "sec-websocket-protocol": protocol } : {} });
  }

  webSocketMessage(socket, message) {
    if (message === "close") return socket.close(4002, "goodbye");
    if (message === "throw") {
      socket.send("throwing");
      throw new Error("thrown by a handler");
    }
    if (message !== "status") return socket.send(message);
    socket.send(JSON.stringify({
      name: this.ctx.id.name,
      tags: this.ctx.getTags(socket),
      attachment: socket.deserializeAttachment().get("padding").length,
      hasPinged: this.ctx.getWebSocketAutoResponseTimestamp(socket) !== null,
      all: this.ctx.getWebSockets().map((other) => this.ctx.getTags(other)),
      red: this.ctx.getWebSockets("red").map((other) => this.ctx.getTags(other)),
    }));
  }

  webSocketClose(socket, code, reason, wasClean) {
    const sockets = this.ctx.getWebSockets();
    const departure = { left: this.ctx.getTags(socket), readyState: socket.readyState, listed: sockets.length, code, reason, wasClean };
    for (const other of sockets) if (other !== socket) other.send(JSON.stringify(departure));
  }
}
