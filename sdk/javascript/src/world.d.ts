// The imports and exports of the worlds `shard-handler-timed` and `http-service-placed`, package shardloom:shard@0.1.0, as a guest on
// QuickJS sees them: lists of bytes are Uint8Array, none is null, u64 is a number, and the error of an import's result is the `payload` of an
// Error that is thrown. `wit/` in the root of the repository is the source, and has the words on each function. Most guests
// need `index.d.ts` or `http.d.ts` only.

/** The object's state (the shard's, in shard scope), ordered by the bytes of its keys. A call is one transaction. */
declare module "shardloom:shard/store@0.1.0" {
  /** The payload of what `set` and `delete` throw where a write was not taken. */
  export type StoreError = { tag: "too-large"; val: string } | { tag: "quota-exceeded" } | { tag: "closed" };

  /** Reads a value; null where the key has none. */
  export function get(key: Uint8Array): Uint8Array | null;
  /** Writes a value, over the one that the key may have. Throws with a StoreError. */
  export function set(key: Uint8Array, value: Uint8Array): void;
  /** Removes a key and its value; it is no error where there is none. Throws with a StoreError. */
  function remove(key: Uint8Array): void;
  export { remove as delete };
  /** Reads at most `limit` rows, at most 1,000, from `start` and before `end`. */
  export function scan(start: Uint8Array, end: Uint8Array | null, limit: number): [Uint8Array, Uint8Array][];
}

/** Calls that the workload makes to itself, later. They belong to the key of the call that sets them. Times are in milliseconds. */
declare module "shardloom:shard/timers@0.1.0" {
  export type Due = { tag: "after"; val: number } | { tag: "at"; val: number } | { tag: "every"; val: number };

  export interface Timer {
    name: string;
    dueAt: number | null;
    every: number | null;
    method: string;
    body: Uint8Array;
  }

  /** The payload of what `set` and `cancel` throw where timers were not changed. */
  export type TimerError =
    | { tag: "invalid"; val: string }
    | { tag: "too-large"; val: string }
    | { tag: "quota-exceeded" }
    | { tag: "closed" };

  /** Sets a timer, in place of the one that the key may have under this name. Throws with a TimerError. */
  export function set(name: string, due: Due, method: string, body: Uint8Array): void;
  /** Removes a timer; false where there is none of this name. Throws with a TimerError. */
  export function cancel(name: string): boolean;
  /** Reads at most `limit` timers, at most 1,000, by name, from the first one after `after`. */
  export function list(after: string | null, limit: number): Timer[];
}

/** Timers that go by the calendar of a time zone. `timers` lists and cancels them. */
declare module "shardloom:shard/calendar@0.1.0" {
  export interface Dates {
    every: string;
    first: string;
    zone: string;
  }

  /** Sets a timer, in place of the one that the key may have under this name. Throws with a TimerError. */
  export function repeat(name: string, dates: Dates, method: string, body: Uint8Array): void;
}

/** Calls that the workload has other keys carry out, and does not wait for. */
declare module "shardloom:shard/messages@0.1.0" {
  /** The payload of what `send` throws where a message was not taken. */
  export type MessageError =
    | { tag: "invalid"; val: string }
    | { tag: "refused"; val: string }
    | { tag: "too-large"; val: string }
    | { tag: "quota-exceeded" }
    | { tag: "closed" };

  /** Sends a message to a key of a workload: of this one, if none is named. Throws with a MessageError. */
  export function send(workload: string | null, key: string, method: string, body: Uint8Array): void;
}

/** Values that are gone after a time. */
declare module "shardloom:shard/expiry@0.1.0" {
  /**
   * Writes a value that is gone so many milliseconds later: in the state, or in the bucket of that name. A later write of the key replaces
   * the value and its time. Throws with a StoreError.
   */
  export function set(bucket: string | null, key: Uint8Array, value: Uint8Array, after: number): void;
}

/** Scans of the state or of a bucket, in either direction. */
declare module "shardloom:shard/ranges@0.1.0" {
  /** Reads one page, like `scan` of the store. With `reverse`, it starts at the last row of the range. Throws with a message as the payload. */
  export function scan(bucket: string | null, start: Uint8Array, end: Uint8Array | null, limit: number, reverse: boolean): [Uint8Array, Uint8Array][];
}

/** Has an object forgotten. */
declare module "shardloom:shard/erasure@0.1.0" {
  /** Erases the object of the call, once the call has replied. Throws with a StoreError. */
  export function erase(): void;
}

/** Asks other objects. Whoever answers may neither write, send, publish nor ask. */
declare module "shardloom:shard/questions@0.1.0" {
  /** The payload of what `ask` throws where there is no answer. */
  export type AskError = { tag: "invalid" | "refused" | "declined" | "failed"; val: string };

  /** Asks an object of a workload: of this one, if none is named. Gives the body of its reply. Throws with an AskError. */
  export function ask(workload: string | null, key: string, method: string, body: Uint8Array): Uint8Array;
}

/** Tells those who follow the object of this call. */
declare module "shardloom:shard/feed@0.1.0" {
  /** The payload of what is thrown where nothing is told. */
  export type FeedError = { tag: "invalid" | "too-large" | "refused"; val: string };

  /** Tells it once the call is committed. Throws with a FeedError. */
  export function publish(topic: string, data: string): void;
  /** Tells it at once, whatever becomes of the call. Throws with a FeedError. */
  export function hint(topic: string, data: string): void;
  /** Once the call is committed, followers with this topic are checked again. Throws with a FeedError. */
  export function recheck(topic: string): void;
}

/** Publishes binary events. Both functions throw with the FeedError of `feed`. */
declare module "shardloom:shard/binary-feed@0.1.0" {
  export function publish(topic: string, data: Uint8Array): void;
  export function hint(topic: string, data: Uint8Array): void;
}

/** Sends frames to the current object's WebSockets. Functions without a result throw with the FeedError of `feed`. */
declare module "shardloom:shard/sockets@0.1.0" {
  export type Frame = { tag: "text"; val: string } | { tag: "binary"; val: Uint8Array };

  export interface Socket {
    id: string;
    attachment: Uint8Array;
  }

  export function send(id: string, frame: Frame): void;
  export function broadcast(frame: Frame, except: string[]): void;
  export function close(id: string, code: number, reason: string): void;
  export function attach(id: string, data: Uint8Array): void;
  /** Returns null if the socket is not open. */
  export function attachment(id: string): Uint8Array | null;
  /** Lists at most `limit` sockets, up to 1,000, in ID order. */
  export function list(after: string | null, limit: number): Socket[];
}

/** Sends frames immediately, without storing them. */
declare module "shardloom:shard/ephemeral-frames@0.1.0" {
  import type { Frame } from "shardloom:shard/sockets@0.1.0";

  export function send(id: string, frame: Frame): void;
  export function broadcast(frame: Frame, except: string[]): void;
}

/** Controls the current call's transaction. */
declare module "shardloom:shard/transaction@0.1.0" {
  /** Drops everything that the call has changed so far. */
  export function discard(): void;
}

/** Commits a part of a Durable Object's event. */
declare module "shardloom:shard/partial-commits@0.1.0" {
  /** Returns once the call's changes so far are durable, except those of an open SQL transaction. */
  export function commit(): void;
}

/** Where and as what the guest runs. */
declare module "shardloom:shard/shard-info@0.1.0" {
  export interface Place {
    shard: number;
    shardCount: number;
    epoch: number;
    node: string;
    workload: string;
    version: number;
  }

  /** Tells where the instance runs now; the epoch may rise between two calls. */
  export function current(): Place;
}

/** The pool and node of the running instance. */
declare module "shardloom:shard/placement@0.1.0" {
  export function current(): { pool: string | null; zone: string; labels: [string, string][] };
}

/** Log messages with a priority and a context. */
declare module "wasi:logging/logging@0.1.0-draft" {
  export type Level = "trace" | "debug" | "info" | "warn" | "error" | "critical";

  /** Logs one message; `context` is any text that helps to group messages. */
  export function log(level: Level, context: string, message: string): void;
}

/** What the workload was deployed with. */
declare module "wasi:config/store@0.2.0-rc.1" {
  /** The payload of what `get` and `getAll` throw. */
  export type Error = { tag: "upstream"; val: string } | { tag: "io"; val: string };

  /** Reads a setting; null where it is not set. Throws with an Error. */
  export function get(key: string): string | null;
  /** Reads all settings. Throws with an Error. */
  export function getAll(): [string, string][];
}

/** What a guest exports under the name `handler`. */
declare module "shardloom:shard/handler@0.1.0" {
  export interface Request {
    key: string;
    method: string;
    headers: [string, string][];
    body: Uint8Array;
  }

  export interface Reply {
    headers: [string, string][];
    body: Uint8Array;
  }

  /** What `handle` throws to refuse; anything else that it throws is a trap. */
  export type Failure =
    | { tag: "invalid"; val: string }
    | { tag: "not-found"; val: string }
    | { tag: "conflict"; val: string }
    | { tag: "failed"; val: string };

  export interface Handler {
    handle(request: Request): Reply;
  }
}

/** The export of a shard handler that may await. The build selects it when it is needed. */
declare module "shardloom:shard/async-handler@0.1.0" {
  import type { Reply, Request } from "shardloom:shard/handler@0.1.0";

  export interface AsyncHandler {
    handle(request: Request): Reply | Promise<Reply>;
  }
}

/** Values under keys of text. */
declare module "wasi:keyvalue/store@0.2.0-draft2" {
  /** The payload of what is thrown. */
  export type Error = { tag: "no-such-store" } | { tag: "access-denied" } | { tag: "other"; val: string };

  /** Opens the bucket of that name. */
  export function open(identifier: string): Bucket;

  export class Bucket {
    private constructor();
    /** Reads the value of a key; null where it has none. */
    get(key: string): Uint8Array | null;
    set(key: string, value: Uint8Array): void;
    delete(key: string): void;
    exists(key: string): boolean;
    /** Lists keys, a page at a time. */
    listKeys(cursor: string | null): { keys: string[]; cursor: string | null };
  }
}

/** Operations on values that happen as a whole or not at all. */
declare module "wasi:keyvalue/atomics@0.2.0-draft2" {
  import type { Bucket } from "wasi:keyvalue/store@0.2.0-draft2";

  /** Adds to the number that a key has for its value; answers with the sum. */
  export function increment(bucket: Bucket, key: string, delta: number): number;
}

/** Random numbers that nobody can guess. */
/** A gateway's calls to objects. */
declare module "shardloom:shard/objects@0.1.0" {
  export interface Options {
    kind: "call" | "query";
    headers: [string, string][];
  }

  /** The payload of the error with which `invoke` rejects. The body is a problem, as JSON. */
  export interface Failure {
    status: number;
    headers: [string, string][];
    body: Uint8Array;
  }

  /** Returns the body of the reply. The promise lacks `cancel` if the call has completed immediately. */
  export function invoke(workload: string, key: string, method: string, subject: string, options: Options, body: string | Uint8Array): Promise<Uint8Array> & { cancel?(): void };
}

declare module "shardloom:shard/text@0.1.0" {
  export function encode(text: string): Uint8Array;
  export function decode(bytes: Uint8Array): string | null;
}

declare module "wasi:random/random@0.3.0" {
  /** Gives random bytes, at least one and at most that many. */
  export function getRandomBytes(maxLen: number): Uint8Array;
  export function getRandomU64(): number;
}

/** What a component of wasi:http exports under the name `handler`; `serve` makes it, and knows requests and responses. */
declare module "wasi:http/handler@0.3.0" {
  /** A request of wasi:http, which is the host's. */
  export interface WasiRequest {
    getMethod(): { tag: string; val?: string };
    getPathWithQuery(): string | null;
  }

  /** A response of wasi:http, which is the host's. */
  export interface WasiResponse {
    getStatusCode(): number;
  }

  export interface Handler {
    handle(request: WasiRequest): Promise<WasiResponse>;
  }
}
