// A class that reports how a gateway has reached it.

import { call, Durable, query, type Socket } from "@shardloom/guest";

export default class Target extends Durable {
  onConnect(socket: Socket) {
    return { ...this.identify(), params: socket.params };
  }

  @query identify() {
    return { key: this.key, caller: this.caller };
  }

  @query({ events: ["added"] }) echo(text: string) {
    return text;
  }

  @call async sleep(milliseconds: number) {
    await new Promise((resolve) => setTimeout(resolve, milliseconds));
  }

  @call add() {
    const count = (this.state.get<number>("count") ?? 0) + 1;
    this.state.set("count", count);
    this.publish("added", count);
    return count;
  }
}
