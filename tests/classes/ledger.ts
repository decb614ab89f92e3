// A resident class whose calls use every kind of change, and reveal what they read to a mock server.

import { call, Conflict, Durable, Failed, internal, query, type Socket } from "@shardloom/guest";

const row = (position: number) => `entry/${String(position).padStart(8, "0")}`;

export default class Ledger extends Durable {
  static settings = { resident: true, timeout: "2m", limits: { deadline_ms: 10_000 } };

  #count = this.state.get<number>("count") ?? 0;
  #last = this.state.get<string>(row(this.#count)) ?? "";
  #appends = 0;

  @call async append(id: string, mock: string, isRejected: boolean) {
    const stored = this.state.get<number>("count") ?? 0;
    if (stored !== this.#count || (this.state.get(row(stored)) ?? "") !== this.#last) throw new Failed(`stale memory at ${stored}`);
    const read = new URLSearchParams({ key: this.key, position: String(this.#count), id: this.#last });
    const position = ++this.#count;
    this.#last = id;
    this.state.set(row(position), id);
    this.sockets.broadcast({ position, id });
    this.timer(`tick ${id}`, 50).tally(`tick ${id}`);
    await (await fetch(`${mock}/read?${read}`)).text();
    this.state.set("count", position);
    this.send(`mirror of ${this.key}`).mirror(id);
    if (isRejected) throw new Conflict("rejected as requested");
    return { position, isWarm: this.#appends++ > 0 };
  }

  @internal mirror(id: string) {
    this.state.set(row(++this.#count), id);
    this.state.set("count", this.#count);
  }

  @internal tally(name: string) {
    this.state.set(`tally/${name}`, (this.state.get<number>(`tally/${name}`) ?? 0) + 1);
  }

  @query report() {
    return {
      count: this.#count,
      entries: this.state.list<string>("entry/").map(([, id]) => id),
      tallies: Object.fromEntries(this.state.list<number>("tally/").map(([name, count]) => [name.slice("tally/".length), count])),
      sockets: this.sockets.list().length,
    };
  }

  @query isConsistent() {
    return !this.state.has(row(this.#count + 1)) && (this.#count === 0 || this.state.has(row(this.#count)));
  }

  onConnect(socket: Socket) {
    this.tally(`connect ${socket.id}`);
    return { count: this.#count, socket: socket.id };
  }

  async onMessage(socket: Socket, id: string | Uint8Array) {
    await this.append(String(id), socket.params.mock ?? "", false);
  }

  onClose(socket: Socket) {
    this.tally(`close ${socket.id}`);
  }
}
