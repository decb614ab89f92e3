// The types of `world.object`.

import type { AnyDurable, EventsOf, Frame, MethodName } from "../src/index.js";
import type { SqlParameter, SqlRow } from "../src/sql/types.js";
import type { Timer } from "../src/timers.js";

export interface ClientOptions {
  /** The value of `this.caller`, such as `token:shop` or `jwt:ada`. The client is anonymous by default. */
  caller?: string;
  headers?: Record<string, string> | [string, string][];
  /** The value of `this.sender` in calls through `$internal`. The default is the object itself. */
  sender?: { workload: string; key: string };
}

export interface ConnectOptions extends ClientOptions {
  /** The parameters of the socket's URL. */
  params?: Record<string, string | null | undefined>;
}

/** The client's end of a WebSocket. */
export interface TestSocket {
  readonly id: string;
  /** Undefined while the socket is open. */
  readonly closed: { code: number; reason: string } | undefined;
  /** Runs `onMessage`. If that throws, the socket closes and the promise rejects with the error. */
  send(data: Frame): Promise<void>;
  /** Closes the socket, and runs `onClose`. */
  close(code?: number, reason?: string): Promise<void>;
  /** Returns the messages that have arrived since the last read. */
  received(): (string | Uint8Array)[];
  /** Like `received`, but parses each message. */
  receivedJson<T = unknown>(): T[];
}

export type TestEvent<Events> = { [Name in keyof Events]: { name: Name; data: Events[Name]; ephemeral?: true } }[keyof Events];

type TestMethods<T extends AnyDurable> = {
  [Name in MethodName<T>]: T[Name] extends (...args: infer Args) => infer Result ? (...args: Args) => Promise<Awaited<Result>> : never;
};

/** An object as a client sees it. Methods reject with the error that the class threw. */
export type TestObject<T extends AnyDurable> = TestMethods<T> & {
  /** Calls methods as a message does: `@internal` ones are allowed, and `authorize` does not run. Returns their results. */
  readonly $internal: TestMethods<T>;
  /** Returns the object's timers. */
  $timers(): Timer[];
  /** Opens a WebSocket. Rejects if `authorize` or `onConnect` does. */
  $connect(options?: ConnectOptions): Promise<TestSocket>;
  /** Returns the object's events since the last read, including ephemeral ones. */
  $events(): TestEvent<EventsOf<T>>[];
  /** Returns the object's committed state. Values that are not JSON are bytes. */
  $state(): Record<string, unknown>;
  /** Runs a statement on the object's database, commits it, and returns its rows. It applies no migrations. */
  $sql<Row extends object = SqlRow>(statement: string, ...parameters: SqlParameter[]): Row[];
  /** Drops a resident object's memory, as a node may do at any time. Its timeouts that are due soon run first. */
  $evict(): Promise<void> | undefined;
};
