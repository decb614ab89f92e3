import { call, Conflict, Durable, internal, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

import { settings } from "../settings.ts";
import type Shipping from "../shipping/handler.ts";
import type Stock from "../stock/handler.ts";

export default class Orders extends Durable<{ placed: string; audited: string }> {
  #db = database(this, ["CREATE TABLE items (name TEXT UNIQUE)"]);

  override authorize() {
    return !this.query<Stock>("stock", this.key).isBanned(this.caller ?? "");
  }

  @call place(item: string, url?: string) {
    if (this.#db.exec("INSERT OR IGNORE INTO items VALUES (?) RETURNING name", item).toArray().length === 0) throw new Conflict("already ordered");
    this.state.set("last", item);
    this.publish("placed", item);
    this.publish("audited", item);
    this.send<Stock>("stock", this.key).take(item);
    if (url) this.send<Shipping>("shipping", item).start(url);
    return this.caller ?? "anonymous";
  }

  @query({ events: ["placed"] }) list(limit = 10) {
    return this.#db.exec<{ name: string }>("SELECT name FROM items LIMIT ?", limit).toArray().map(({ name }) => name);
  }

  @call async check(method: "taken" | "takenLater" | "crash") {
    this.state.set("checks", (this.state.get<number>("checks") ?? 0) + 1);
    await new Promise((resolve) => setTimeout(resolve, 5000));
    return this.query<Stock>("stock", this.key)[method]();
  }

  @call sendTo(workload: string, method: "take" | "fail" | "reject", argument: string) {
    this.send<Stock>(workload, this.key)[method](argument);
  }

  @call tick(delay: string) {
    this.timer("tick", delay).sendTo("stock", "take", "tick");
  }

  @query settings() {
    return { ...settings, reads: ++settings.reads };
  }

  @internal recheckAll() {
    this.recheck();
    this.publish("placed", "after the recheck");
    return this.sender;
  }
}
