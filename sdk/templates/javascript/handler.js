// A durable counter. Each key is a separate object with its own state, and each call is a transaction.

import { call, Durable, Invalid, query } from "@shardloom/guest";

export default class Counter extends Durable {
  /** @param {number} amount */
  @call add(amount) {
    if (!Number.isInteger(amount)) throw new Invalid("the amount must be an integer");
    const count = this.count() + amount;
    this.state.set("count", count);
    return count;
  }

  /** @returns {number} */
  @query count() {
    return this.state.get("count") ?? 0;
  }
}
