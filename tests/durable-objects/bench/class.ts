// `programs/counter` as a Shardloom class.

import { call, Durable } from "@shardloom/guest";

export default class Counter extends Durable {
  @call add(amount: number) {
    const count = (this.state.get<number>("count") ?? 0) + amount;
    this.state.set("count", count);
    return count;
  }
}
