// A chat room. Each key is a room, which clients join with a WebSocket.

import { Durable, Invalid, query, type Socket } from "@shardloom/guest";

interface Line {
  name: string;
  text: string;
}

export default class Room extends Durable {
  // The result is the socket's first message.
  onConnect(socket: Socket<string>) {
    socket.data = socket.params.name || "guest";
    this.sockets.broadcast({ online: this.sockets.list().length });
    return { lines: this.history() };
  }

  onMessage(socket: Socket<string>, text: string | Uint8Array) {
    if (typeof text !== "string" || text.length > 1000) throw new Invalid("a message must be text of at most 1,000 characters");
    const line = { name: socket.data, text };
    this.state.set("lines", [...this.history(), line].slice(-50));
    this.sockets.broadcast({ lines: [line] });
    // Like the broadcast, this leaves only after the line has been committed.
    socket.send({ stored: true });
  }

  onClose() {
    this.sockets.broadcast({ online: this.sockets.list().length });
  }

  @query history() {
    return this.state.get<Line[]>("lines") ?? [];
  }
}
