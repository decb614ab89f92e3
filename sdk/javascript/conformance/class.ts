// The class that ../../CONFORMANCE.md specifies.

import { call, Conflict, Durable, Failed, internal, Invalid, NotFound, query, type Socket, type StandardSchema } from "../src/index.js";

/** Returns a Standard Schema, so that the guest needs no validation library. */
function schema<T>(description: string, isValid: (value: unknown) => boolean): StandardSchema<T> {
  const validate = (value: unknown) => (isValid(value) ? { value: value as T } : { issues: [{ message: `expected ${description}` }] });
  return { "~standard": { version: 1, validate } };
}

const integer = schema<number>("an integer", Number.isInteger);
const integers = schema<number[]>("an array of integers", (value) => Array.isArray(value) && value.every(Number.isInteger));
const string = schema<string>("a string", (value) => typeof value === "string");

const FAILURES = new Map([["invalid", Invalid], ["not-found", NotFound], ["conflict", Conflict], ["failed", Failed]]);

export default class Probe extends Durable<{ added: number; blocked: string; stopped: string }> {
  static settings = { resident: true, timeout: "2m", limits: { value_bytes: 1024 } };

  private visitCount = 0;

  authorize(method: string) {
    return !this.key.startsWith("locked") || method === "times";
  }

  @call(integer) add(amount: number): number {
    const total = this.total() + amount;
    this.state.set("total", total);
    this.publish("added", total);
    if (total < 0) throw new Conflict("the total is negative");
    return total;
  }

  @query({ events: ["blocked", "stopped"] }) total(): number {
    return this.helper();
  }

  @query(integer, { events: ["added"] }) times(factor: number): number {
    return this.total() * factor;
  }

  @internal(integer) credit(amount: number): void {
    this.add(amount);
  }

  @call(string, integers) pair(text: string, numbers: number[]) {
    return { text, numbers };
  }

  @query whoami(): string {
    return `${this.key} ${this.caller ?? "anonymous"}`;
  }

  @call(string) fail(kind: string): void {
    this.visit();
    this.add(100);
    throw new (FAILURES.get(kind) ?? Error)("as asked");
  }

  @call(string, integer, integer) later(name: string, delayMs: number, amount: number): void {
    this.timer(name, delayMs).credit(amount);
  }

  @call(string) unset(name: string): boolean {
    return this.timers.cancel(name);
  }

  @query pending(): string[] {
    return this.timers.list().map((timer) => timer.name);
  }

  @call(string, string, integer) forward(workload: string, key: string, amount: number): void {
    this.send<Probe>(workload, key).credit(amount);
  }

  @call(string, string) peek(workload: string, key: string): number {
    return this.query<Probe>(workload, key).total();
  }

  @call visit(): number {
    return ++this.visitCount;
  }

  @query visits(): number {
    return this.visitCount;
  }

  @call async block(): Promise<string> {
    const reason = this.state.get<string>("stopped");
    if (reason !== undefined) return reason;
    this.add(100);
    this.hint("blocked", this.key);
    await new Promise((resolve) => setTimeout(resolve, 100_000));
    return "not stopped";
  }

  @call(string, { interrupts: true }) stop(reason: string): void {
    this.state.set("stopped", reason);
    this.publish("stopped", reason);
  }

  @query names(): string[] {
    return this.sockets.list<string>().map((socket) => socket.data).sort();
  }

  onConnect(socket: Socket) {
    const name = socket.params.name ?? "";
    socket.data = name;
    this.sockets.broadcast(`${name} joined`);
    if (name === "") throw new Invalid("no name");
    return `welcome ${name}`;
  }

  onMessage(socket: Socket, data: string | Uint8Array) {
    if (data === "close") {
      socket.send("bye");
      socket.close(4001, "as asked");
      return undefined;
    }
    this.sockets.broadcast(data, { except: socket });
    if (data === "fail") throw new Conflict("as asked");
    return data;
  }

  onClose(socket: Socket) {
    this.sockets.broadcast(`${String(socket.data)} left`);
  }

  /** Has no decorator, so no request can reach it. */
  helper(): number {
    return this.state.get<number>("total") ?? 0;
  }
}
