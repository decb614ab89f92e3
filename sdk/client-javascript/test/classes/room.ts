// The class of the type tests, and of the tests against real nodes.

import { call, Conflict, Durable, internal, query, type Socket } from "@shardloom/guest";

export interface Line {
  number: number;
  text: string;
}

interface Receipt {
  total: number;
  note: string | undefined;
  price: string;
}

export default class Room extends Durable<{ said: Line; typing: string }> {
  static settings = { timeout: "5m" };

  @call say(text: string, suffix = "") {
    if (text === "") throw new Conflict("say something");
    const lines = this.history();
    const line: Line = { number: lines.length + 1, text: text + suffix };
    this.state.set("lines", [...lines, line]);
    this.hint("typing", text);
    this.publish("said", line);
    return line;
  }

  @call async sayAfter(ms: number, text: string) {
    await new Promise((done) => setTimeout(done, ms));
    return this.say(text);
  }

  @call receipt(): Receipt {
    return { total: 5, note: undefined, price: "5 EUR" };
  }

  @call clear() {
    this.expire();
  }

  @call crash() {
    throw new Error("a bug");
  }

  @query({ events: ["said", "typing"] }) history(skipped = 0) {
    return (this.state.get<Line[]>("lines") ?? []).slice(skipped);
  }

  @internal private expire() {
    this.state.delete("lines");
  }

  onConnect(socket: Socket) {
    return `welcome, ${socket.params.name}`;
  }

  onMessage(_: Socket, data: string | Uint8Array) {
    this.sockets.broadcast(data);
  }
}
