// A class for the tests of a node's defaults in `cluster.test.js`.

import { call, Durable, NotFound, query } from "@shardloom/guest";

export default class Shop extends Durable {
  /** Records a payment, even if its request has failed. */
  @call async pay(url: string, method: string) {
    const status = await fetch(url, { method }).then((response) => response.status, () => "declined");
    if (method === "POST") this.state.set("paid", status);
    return status;
  }

  @query paid() {
    return this.state.get("paid") ?? null;
  }

  @call transfer() {
    this.state.set("paid", "debited");
    void this.credit();
  }

  private async credit() {
    await this.paid();
    throw new NotFound("no such account");
  }

  @call echo(value: unknown) {
    return value;
  }
}
