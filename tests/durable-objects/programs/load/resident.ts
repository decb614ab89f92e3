// A class that clients call directly, beside the Worker.

import { call, Durable } from "@shardloom/guest";

export default class Resident extends Durable {
  static settings = { resident: true };

  @call add() {
    const count = (this.state.get<number>("count") ?? 0) + 1;
    this.state.set("count", count);
    return count;
  }

  @call compute(rounds: number) {
    let hash = 0;
    for (let round = rounds; round > 0; round--) hash = (hash * 31 + round) | 0;
    return hash;
  }

  @call async wait(url: string) {
    return (await fetch(url)).status;
  }

  @call text(length: number) {
    return "x".repeat(length);
  }
}
