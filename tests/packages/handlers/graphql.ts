// Serves GraphQL subscriptions with `graphql-ws`.

import { EventEmitter, on } from "node:events";

import { call, Durable, type Socket } from "@shardloom/guest";
import { buildSchema } from "graphql";
import { GRAPHQL_TRANSPORT_WS_PROTOCOL, makeServer } from "graphql-ws";

const schema = buildSchema("type Query { ok: Boolean } type Subscription { said: String }");

interface Connection {
  receive?(data: string): Promise<void>;
  close?(): Promise<void>;
  keepAlive: ReturnType<typeof setInterval>;
}

export default class Channel extends Durable {
  static settings = { resident: true, background: true };
  static protocols = [GRAPHQL_TRANSPORT_WS_PROTOCOL];

  private events = new EventEmitter();
  private server = makeServer({ schema, roots: { subscription: { said: () => this.lines() } } });
  private connections = new Map<string, Connection>();

  /** Returns whether there was a subscriber. */
  @call say(text: string) {
    return this.events.emit("said", text);
  }

  onConnect(socket: Socket) {
    // A pending interval keeps the object in memory, and causes `onReset` if it is lost.
    const connection: Connection = { keepAlive: setInterval(() => socket.send({ type: "pong" }), 30_000) };
    const transport = {
      protocol: socket.protocol,
      send: (data: string) => socket.send(data),
      close: (code?: number, reason?: string) => socket.close(code, reason),
      onMessage: (receive: Connection["receive"]) => void (connection.receive = receive),
    };
    connection.close = this.server.opened(transport, undefined);
    this.connections.set(socket.id, connection);
  }

  onMessage(socket: Socket, data: string) {
    // The promise is pending for as long as a subscription lasts.
    void this.connections.get(socket.id)?.receive?.(data);
  }

  onClose(socket: Socket) {
    const connection = this.connections.get(socket.id);
    this.connections.delete(socket.id);
    clearInterval(connection?.keepAlive);
    void connection?.close?.();
  }

  onReset() {
    for (const socket of this.sockets.list()) socket.close(1012, "reconnect");
  }

  private async *lines() {
    for await (const [said] of on(this.events, "said")) yield { said };
  }
}
