import { call, Durable, internal, Invalid, query, type Socket } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

export default class Stock extends Durable {
  // The orders have a table of the same name.
  #db = database(this, ["CREATE TABLE items (name TEXT, sender TEXT, at INTEGER)"]);

  override onConnect(socket: Socket) {
    return `${this.caller} watches ${socket.params.item}`;
  }

  override onMessage(_socket: Socket, data: string | Uint8Array) {
    return `${data}: ${this.taken().length}`;
  }

  @internal take(item: string) {
    this.#db.exec("INSERT INTO items VALUES (?, ?, ?)", item, this.sender?.workload ?? null, Date.now());
    this.sockets.broadcast(`took ${item}`);
  }

  @internal fail(message: string) {
    if (!this.state.has("fixed")) throw new TypeError(message);
  }

  @internal reject(message: string) {
    throw new Invalid(message);
  }

  @call set(name: string) {
    this.state.set(name, true);
  }

  @call failLater(delay: string) {
    this.timer("later", delay).fail("a timer's bug");
  }

  @query isBanned(caller: string) {
    return this.state.has(caller);
  }

  @query taken() {
    return this.#db.exec<{ name: string }>("SELECT name FROM items").toArray().map(({ name }) => name);
  }

  @query async takenLater() {
    return (await Promise.resolve(this)).taken();
  }

  @query crash(): string[] {
    throw new RangeError("a query's bug");
  }
}
