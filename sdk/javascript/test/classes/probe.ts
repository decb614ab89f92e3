// A class that exercises every feature, for the scenarios that run both in handler tests and on a node.

import { type AuthorizeRequest, call, Conflict, Durable, internal, Invalid, query, type Socket, type StandardSchema, type State } from "@shardloom/guest";

type Outcome = "commit" | "reject" | "trap";
type Member = Socket<{ name: string; messages: number }>;

/** Accepts an integer, also as text. */
const integer: StandardSchema<number> = {
  "~standard": { version: 1, validate: (value) => (/^-?\d+$/.test(String(value)) ? { value: Number(value) } : { issues: [{ message: "expected an integer" }] }) },
};
const pause = (milliseconds: number) => new Promise((resume) => setTimeout(resume, milliseconds));

function end(outcome: Outcome) {
  if (outcome === "reject") throw new Conflict("rejected on purpose");
  if (outcome === "trap") throw new Error("trapped on purpose");
}

/** An instance keeps these between the calls of different objects. */
let leaked: { object: Probe; state: State; socket: Socket | undefined; resume(): void; resumed: Promise<string> } | undefined;

function attempt(action: () => unknown) {
  try {
    action();
    return "allowed";
  } catch (error) {
    return (error as Error).message;
  }
}

export default class Probe extends Durable<{ changed: number; progress: string }> {
  static settings = { timeout: "2m", limits: { deadline_ms: 1500 } };

  private scratch: number | undefined;

  authorize(method: string, request: AuthorizeRequest) {
    const name = request.params.name ?? request.header("x-name");
    return name !== "eve" && !this.state.has(`banned/${name}`) && method !== "forbidden";
  }

  @call(integer) add(amount: number) {
    const count = this.count() + amount;
    this.state.set("count", count);
    this.publish("changed", count);
    return count;
  }

  @query({ events: ["changed"] }) count(factor = 1) {
    return (this.state.get<number>("count") ?? 0) * factor;
  }

  @query read(key: string) {
    return this.state.get(key);
  }

  @call echo(...values: unknown[]) {
    return values;
  }

  @call forbidden() {}

  /** Makes every kind of write, half of them after an await. */
  @call async everything(outcome: Outcome) {
    this.add(1);
    this.timer("note", 0).note("timer", outcome);
    this.hint("progress", outcome);
    await pause(1);
    this.send(`${this.key}-other`).note("message", outcome);
    this.sockets.broadcast(outcome);
    end(outcome);
  }

  @internal private note(source: string, text: string) {
    this.state.set(`notes/${source}/${text}`, this.sender?.key ?? true);
  }

  @query notes() {
    return this.state.list("notes/");
  }

  /** Increments across an await. Interleaved calls would lose an update. */
  @call async slowIncrement(url?: string) {
    const before = this.count();
    this.state.set("count", -1);
    await (url === undefined ? pause(5) : fetch(url));
    this.state.set("count", before + 1);
    return [before + 1, this.state.has("stopped")];
  }

  @call({ interrupts: true }, integer) stop(code: number) {
    this.state.set("stopped", code);
  }

  @call async wait(milliseconds: number) {
    await pause(milliseconds);
    return "done";
  }

  @call spin() {
    this.state.set("count", 99);
    for (;;);
  }

  /** After a wait, a pending timeout may be its deadline. */
  @call async abandonTimeouts() {
    setTimeout(() => this.state.set("count", 99), 600_000);
    await pause(1);
    clearTimeout(setTimeout(() => {}, 600_000));
  }

  @call forgetAwait() {
    this.state.set("count", 97);
    void pause(1).then(() => this.state.set("count", 98));
  }

  @call field() {
    return (this.scratch = (this.scratch ?? 0) + 1);
  }

  /** Leaves `this` in a module variable. If an earlier call did that, reports whether it can still be used. */
  @call async leak() {
    const earlier = leaked;
    let resume = () => {};
    const resumed = new Promise<void>((resolve) => (resume = resolve)).then(() => attempt(() => this.state.set("stolen", true)));
    leaked = { object: this, state: this.state, socket: this.sockets.list()[0], resume, resumed };
    if (earlier?.socket === undefined) return undefined;
    earlier.resume();
    const { object, state, socket } = earlier;
    const actions = [() => object.add(1), () => state.get("count"), () => state.set("stolen", true), () => socket.send("stolen"), () => object.send("x").add(1), () => object.erase()];
    return [...actions.map(attempt), await earlier.resumed];
  }

  @call schedule(via: "timer" | "message", outcome: Outcome, url?: string) {
    (via === "timer" ? this.timer("work", 0) : this.send(this.key)).work(outcome, url);
  }

  @internal private async work(outcome: Outcome, url?: string) {
    this.state.set("count", 99);
    if (url !== undefined && (await fetch(url)).ok) return;
    end(outcome);
  }

  @call planAndCancel() {
    this.timer("a", "1h").note("timer", "a");
    this.timer("b", { every: "2 hours" }).note("timer", "b");
    return [this.timers.cancel("a"), this.timers.cancel("c"), this.timers.list().map(({ name, every, method, args }) => [name, every, method, args])];
  }

  @call storage() {
    for (const key of ["a/2", "a/1", "a/é", "b"]) this.state.set(key, { key }, { ttl: "1h" });
    this.state.delete("a/2");
    this.state.setBytes("raw", new Uint8Array([0, 255]));
    return [this.state.list("a/"), this.state.list({ start: "a/2", end: "c", limit: 1 }), [...(this.state.getBytes("raw") ?? [])]];
  }

  @call countOf(key: string) {
    return this.query(key).count(2);
  }

  @call misuseQuery(key: string) {
    return [attempt(() => this.query(key).note("query", "x")), attempt(() => this.query(key).echo())];
  }

  @query writesInQuery() {
    this.state.set("count", 99);
  }

  @query waitsInQuery() {
    return pause(60_000);
  }

  @query async asyncCount(action?: "write" | "pause" | "reject") {
    // More microtasks than pass before a call checks for a stall.
    for (let tick = 0; tick < 200; tick++) await Promise.resolve();
    if (action === "write") this.state.set("count", 99);
    if (action === "pause") await pause(0);
    if (action === "reject") throw new Conflict("rejected");
    return this.count();
  }

  @call asyncCountOf(key: string) {
    return this.query(key).asyncCount() + 1;
  }

  @call ban(name: string) {
    this.state.set(`banned/${name}`, true);
    this.recheck();
  }

  @call forget() {
    this.erase();
  }

  @call say() {
    this.sockets.broadcast({ count: this.add(1) });
  }

  onConnect(socket: Member) {
    socket.data = { name: socket.params.name ?? "", messages: 0 };
    if (socket.data.name !== "mallory") return { count: this.count() };
    this.sockets.broadcast("mallory has joined");
    throw new Invalid("mallory cannot join");
  }

  onMessage(socket: Member, data: string | Uint8Array) {
    socket.data.messages++;
    if (data === "reject" || data === "trap") end(data);
    else if (data === "kick") this.kick(socket);
    else if (data === "who") return this.sockets.list<Member["data"]>().map((member) => member.data.name).sort();
    else if (data === "others") this.sockets.broadcast(data, { except: socket });
    else this.sockets.broadcast(data);
  }

  private kick(socket: Member) {
    socket.close(4001, "kicked");
    this.state.set("kicked", socket.data.name);
  }

  onClose(socket: Member) {
    const key = `left/${socket.data.name}`;
    this.state.set(key, [...(this.state.get<number[]>(key) ?? []), socket.data.messages]);
  }
}
