import type { Bytes, Handler as HttpHandler } from "../src/http.js";
import type { AnyDurable, AsyncHandler, Duration, Handler } from "../src/index.js";
import type { AskError } from "../src/questions.js";
import type { SqlParameter, SqlRow } from "../src/sql/types.js";
import type { Timer } from "../src/timers.js";
import type { ApplicationOptions, TestApplication } from "./application-types.js";
import type { ClientOptions, TestObject } from "./object-types.js";

export type { Duration };
export type * from "./application-types.js";
export type { ClientOptions, ConnectOptions, TestEvent, TestObject, TestSocket } from "./object-types.js";

type HeaderList = Record<string, string> | [string, string][];

/** What a shard handler has replied. */
export interface Reply {
  headers: [string, string][];
  body: Uint8Array;
  text: string | undefined;
}

/** How a shard handler has refused a call. */
export interface Refusal {
  tag: "invalid" | "not-found" | "conflict" | "failed";
  val: string;
}

/** What a component of wasi:http has answered. */
export interface Response extends Reply {
  status: number;
}

/** A message that was sent. */
export interface Message {
  /** The workload that it is for. */
  readonly workload: string;
  readonly key: string;
  /** What it calls. */
  readonly method: string;
  /** What the call brings. */
  readonly body: Uint8Array;
}

/** What another host answers. */
export interface Answer {
  /** 200, unless it is said. */
  status?: number;
  headers?: HeaderList;
  /** An array is a body that arrives in these chunks. */
  body?: Bytes | Bytes[];
  /** Milliseconds on the call's clock before the response head, and between chunks. */
  delay?: number;
  /** A value that is the body, as JSON. */
  json?: unknown;
  /** A cause of wasi:http, as `connection-refused`: there is no response, or with a body one that breaks off behind it. */
  error?: string;
}

/** A request that another host has got. */
export interface Fetched extends Reply {
  method: string;
  url: string;
}

/** A question that another workload has got. */
export interface Asked {
  /** The subject of a gateway's call. It is empty for an anonymous visitor. */
  subject?: string;
  workload: string;
  key: string;
  method: string;
  body: Uint8Array;
  text: string | undefined;
}

/** What the followers of an object were told. */
export interface Told {
  key: string;
  kind: "event" | "hint" | "recheck" | "binary-event" | "binary-hint";
  topic: string;
  /** Empty for `recheck`. Base64 for the binary kinds, as in a feed. */
  data: string;
  /** The data of the binary kinds. */
  bytes?: Uint8Array;
}

/** The host of a handler under test: `shardloom test-host` keeps its state, by the rules of a cluster and the project's shardloom.toml. */
export const world: {
  /** Whether `set` is refused for want of room. */
  full: boolean;
  /** The settings of the deployment. */
  config: Record<string, string>;
  /** What the deployment grants, as `call:NAME`, `ask:NAME` and `http:HOST`: other messages, questions and requests are refused. Undefined, as at first, the project's grants count. */
  grants: string[] | undefined;
  /** Why settings cannot be read, if they cannot. */
  unreadable: string | undefined;
  /** What was logged. */
  logged: { level: string; context: string; message: string }[];
  /** Where the handler is told that it runs. */
  place: { shard: number; shardCount: number; epoch: number; node: string; workload: string; version: number };
  /** The result of `placement()`. */
  placement: { pool: string | undefined; zone: string; labels: Record<string, string> };
  /** Forgets everything. */
  reset(): void;
  /** The values that the last call has seen, in order. */
  values(): { bucket: string | undefined; key: string; value: Uint8Array }[];
  /** Runs a statement on an object's database, commits it, and returns its rows. It applies no migrations. */
  sql<Row extends object = SqlRow>(key: string, statement: string, ...parameters: SqlParameter[]): Row[];
  /** Loads the gateway and its classes from shardloom.toml, with empty state. It replaces the previous application. */
  application(options?: ApplicationOptions): Promise<TestApplication>;
  /** Returns a stub for one object of a class. Using another class afterwards is like deploying a new version. */
  object<T extends AnyDurable>(Class: new () => T, key: string, options?: ClientOptions): TestObject<T>;
  /** Makes one call as the host does: all of its writes are kept, or none. A Refusal is thrown. */
  call(
    handler: Handler,
    key: string,
    method?: string,
    body?: string | Uint8Array,
    headers?: HeaderList,
  ): Reply;
  /** Returns a promise if the method is async. Its timeouts take no real time. */
  call(handler: AsyncHandler, key: string, method?: string, body?: Bytes, headers?: HeaderList): Reply | Promise<Reply>;
  /** Puts a question, as a client's GET does. A Refusal is thrown, and an Error where the handler has written. */
  ask(handler: Handler, key: string, method?: string, headers?: HeaderList): Reply;
  ask(handler: AsyncHandler, key: string, method?: string, headers?: HeaderList): Reply | Promise<Reply>;
  /**
   * Has a component of wasi:http answer one request as the host does: a response of 5xx takes back what was written. What a
   * handler throws and does not answer, a trap on a cluster, is thrown here, too. Its timers and messages are those of the key: the first
   * part of the path, unless another is named.
   *
   * `ask` cannot wait for an asynchronous handler. So a request that asks its own workload begins anew once that question is answered. Only
   * variables outside of the handler's functions keep something of an earlier attempt.
   */
  request(
    handler: HttpHandler | { fetch(...args: never): unknown },
    method: string,
    target: string,
    rest?: {
      body?: Bytes;
      headers?: HeaderList;
      scheme?: "http" | "https";
      key?: string;
      /** Whether it is a question: an Error is thrown where the handler has written. */
      question?: boolean;
      /** Whether the transaction ends when the response starts. The default is `stream` in shardloom.toml. */
      stream?: boolean;
    },
  ): Promise<Response>;
  /**
   * Lets time pass, in milliseconds or as in "10m", and makes the calls of the timers that become due meanwhile, in their order. Gives how they have ended.
   * Values whose time has come are gone.
   *
   * One that was refused, or has a status of 4xx, is set aside as on a node, unless it runs again and again; one of 5xx is tried again
   * after a pause.
   */
  advance(duration: Duration): Promise<(Reply | Refusal | Response)[]>;
  /** The messages that were sent and not yet carried out, in order, with those for other workloads. */
  messages(): Message[];
  /**
   * Makes the calls of the messages for this workload, in their order, and of those that these send to it. Gives how they have ended.
   * Messages for other workloads stay.
   *
   * One that was refused, or has a status of 4xx, is over. One of 5xx is tried again by the next `deliver`, ten times in all; meanwhile the
   * other messages for its key wait.
   */
  deliver(): Promise<(Reply | Refusal | Response)[]>;
  /** Says what an address answers to `fetch`, by any method, until it is said again. A final `*` matches any rest. A request to any other one fails the test. */
  answers(url: string, answer?: Answer | ((request: Fetched) => Answer | void)): void;
  /** The requests that other hosts have got, in order. */
  fetched(): Fetched[];
  /**
   * Says what an object of another workload answers to a method, until it is said again. Any other question to another workload fails the test.
   * The handler itself answers those to its own. This also supplies the replies to a gateway's calls, where `code` selects the error of a class that has declined.
   */
  answersOf(workload: string, key: string, method: string, answer: Bytes | { error: AskError["code"]; words?: string; code?: "invalid" | "not-found" | "conflict" | "failed" }): void;
  /** Sets the keys that a gateway's `listKeys` finds in another workload. Listing any other workload fails the test. */
  keysOf(workload: string, keys: Iterable<string>): void;
  /** The questions that other workloads have got, in order. */
  asked(): Asked[];
  /** What calls have published, hinted and rechecked since the last `told`, in order. */
  told(): Told[];
  /** What the clock shows, also to a handler's `Date`, in milliseconds since 1970: it stands still but for `advance`. */
  now(): number;
  /** The timers that a key has, by name. */
  timers(key: string): Timer[];
};
