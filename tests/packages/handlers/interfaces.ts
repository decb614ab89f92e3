// The class that `bench/interfaces` calls. Each method does a common job, with its size as an argument.

import { call, Durable, internal, query, type Socket } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

export default class Interfaces extends Durable {
  static settings = { limits: { changes: 10_000, deadline_ms: 60_000 } };

  sql = database(this, ["CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT, price REAL)"]);

  @call put(value: unknown) {
    this.state.set("value", value);
    this.publish("put", true);
  }

  @query({ events: ["put"] }) get() {
    return this.state.get("value") ?? null;
  }

  @call fill(rows: number) {
    for (let index = 0; index < rows; index++) this.state.set(`row/${index}`, { name: `item ${index}`, price: index / 4 });
  }

  @query rows() {
    return this.state.list("row/");
  }

  @call insert(rows: number) {
    for (let index = 0; index < rows; index++) this.sql.exec("INSERT INTO items(name, price) VALUES (?, ?)", `item ${index}`, index / 4);
  }

  @call insertTogether(rows: number) {
    this.sql.transaction(() => this.insert(rows));
  }

  @query select() {
    return this.sql.exec("SELECT * FROM items").toArray();
  }

  /** Sets a timer whose method sets the next one. */
  @call tick(remaining: number) {
    if (remaining === 0) this.put("done");
    else this.timer("tick", 0).tick(remaining - 1);
  }

  /** Has other objects send one message each to this one. */
  @call gather(senders: number) {
    this.state.set("remaining", senders);
    for (let index = 0; index < senders; index++) this.send(`${this.key}-${index}`).answer(this.key);
  }

  @internal answer(key: string) {
    this.send(key).arrive();
  }

  @internal arrive() {
    const remaining = (this.state.get<number>("remaining") ?? 0) - 1;
    this.state.set("remaining", remaining);
    if (remaining === 0) this.put("done");
  }

  onMessage(_socket: Socket, text: string) {
    this.sockets.broadcast(text);
  }
}
