// A tldraw room in SQL, with hibernating sockets.

import { DurableObjectSqliteSyncWrapper, SQLiteSyncStorage, TLSocketRoom } from "@tldraw/sync-core";
import { DurableObject } from "cloudflare:workers";

/* global WebSocketPair, WebSocketRequestResponsePair */

export class Board extends DurableObject {
  #room = new TLSocketRoom({
    storage: new SQLiteSyncStorage({ sql: new DurableObjectSqliteSyncWrapper(this.ctx.storage) }),
    clientTimeout: Infinity,
  });

  fetch() {
    const [client, socket] = Object.values(new WebSocketPair());
    const sessionId = crypto.randomUUID();
    this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('{"type":"ping"}', '{"type":"pong"}'));
    this.ctx.acceptWebSocket(socket);
    socket.serializeAttachment(sessionId);
    this.#room.handleSocketConnect({ sessionId, socket });
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, message) {
    this.#room.handleSocketMessage(socket.deserializeAttachment(), message);
  }

  webSocketClose(socket) {
    this.#room.handleSocketClose(socket.deserializeAttachment());
  }
}

export default {
  fetch: (request, env) => env.Board.getByName(new URL(request.url).pathname.slice(1)).fetch(request),
};
