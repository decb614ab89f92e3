// A chat room. Each key is a room, which clients join with a WebSocket.

import { Durable, Invalid, query } from "@shardloom/guest";

/** @typedef {import("@shardloom/guest").Socket<string>} Socket */

export default class Room extends Durable {
  /**
   * Returns the socket's first message.
   *
   * @param {Socket} socket
   */
  onConnect(socket) {
    socket.data = socket.params.name || "guest";
    this.sockets.broadcast({ online: this.sockets.list().length });
    return { lines: this.history() };
  }

  /**
   * @param {Socket} socket
   * @param {string | Uint8Array} text
   */
  onMessage(socket, text) {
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

  /** @returns {{ name: string, text: string }[]} */
  @query history() {
    return this.state.get("lines") ?? [];
  }
}
