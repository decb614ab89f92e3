/// <reference path="./world.d.ts" />

import type { AsyncHandler } from "shardloom:shard/async-handler@0.1.0";
import type { Handler } from "shardloom:shard/handler@0.1.0";
import type { Expiry } from "./expiry.js";
import type { AsJson, Json } from "./json.js";
import { type Place, type Placement, place, placement } from "./place.js";

export { type AsyncHandler, type Handler, type Place, type Placement, place, placement };

/** Text stands for its UTF-8. */
export type Bytes = string | Uint8Array;

export type { AsJson, Json };
export { call, Durable, internal, query } from "./class/types.js";
export type { AnyDurable, AuthorizeRequest, CallOptions, Duration, EventsOf, Frame, KeyRange, MessageStub, MethodName, QueryOptions, QueryStub } from "./class/types.js";
export type { Settings, Socket, Sockets, StandardSchema, State, TimerInfo, Timers, When, WriteOptions } from "./class/types.js";
export { FetchError } from "./http.js";

/** One call, as the guest gets it. */
export class Request {
  constructor(request: { key: string; method: string; headers: [string, string][]; body: Uint8Array });
  /** The key that picked the shard. */
  readonly key: string;
  /** Which operation is asked for; empty where the caller named none. */
  readonly method: string;
  /** The caller's headers, in order, names in lower case. */
  readonly headers: [string, string][];
  /** The caller's bytes, whole. */
  readonly body: Uint8Array;
  /** The workload and the key that have sent this call as a message; undefined for a call of anyone else, a timer's included. */
  readonly sender: { readonly workload: string; readonly key: string } | undefined;
  /**
   * The workload and the key whose handler asks this as a question. It has neither where an admin asks all objects. Undefined for any other
   * call, a client's question included.
   */
  readonly asker: { readonly workload?: string; readonly key?: string } | undefined;
  /** The id of the socket whose message this is, or whose end it tells; undefined for any other call. */
  readonly socket: string | undefined;
  /** The frame type of the WebSocket message that this call delivers. Undefined for any other call. */
  readonly frame: "text" | "binary" | undefined;
  /**
   * The first parameter with this name in the URL that opened the feed or WebSocket, except for `method` and `key`. Throws
   * Invalid if the parameters are not percent-encoded UTF-8.
   */
  param(name: string): string | undefined;
  /** The first header of a name; undefined where there is none. */
  header(name: string): string | undefined;
  /** The body as text. Throws Invalid where it is not UTF-8. */
  text(): string;
  /** The body as the JSON value that it is. Throws Invalid where it is none. Check what it is. */
  json(): unknown;
}

/** What the caller gets; `reply`, `text` and `json` make one. */
export class Reply {
  private constructor();
  readonly headers: [string, string][];
  readonly body: Uint8Array;
}

/** A reply of text or bytes, with headers. */
export function reply(body?: Bytes, headers?: Iterable<readonly [string, string]> | Record<string, string>): Reply;
/** A reply of text. */
export function text(body: string): Reply;
/** A reply of JSON. */
export function json<T>(value: AsJson<T>): Reply;

/** What a handler answers: text, bytes or nothing, too. */
export type Answer = Reply | Bytes | void;

/**
 * Makes the component's export: `export const handler = serve(request => ...)`.
 *
 * A Failure that the function throws refuses the request; anything else that it throws is logged and traps.
 */
export function serve(answer: (request: Request) => Answer): Handler;
/** An async function is one transaction too. It waits for unawaited requests, and fails if unawaited work throws. */
export function serve(answer: (request: Request) => Answer | PromiseLike<Answer>): AsyncHandler;
/** The same of a table of functions by the request's method; another method is invalid. */
export function methods(table: Record<string, (request: Request) => Answer>): Handler;
export function methods(table: Record<string, (request: Request) => Answer | PromiseLike<Answer>>): AsyncHandler;

/** A refusal; throw one of its subclasses. Whatever the call wrote is gone then. */
export abstract class Failure extends Error {
  readonly tag: "invalid" | "not-found" | "conflict" | "failed";
}
/** The request makes no sense (HTTP 400). */
export class Invalid extends Failure {
  constructor(message: string);
}
/** What the request is about does not exist (HTTP 404). */
export class NotFound extends Failure {
  constructor(message: string);
}
/** The request contradicts the state that it met (HTTP 409). */
export class Conflict extends Failure {
  constructor(message: string);
}
/** Anything else that the guest could not do (HTTP 422). */
export class Failed extends Failure {
  constructor(message: string);
}

/** One key with its value. */
export interface Row {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  keyText(): string;
  text(): string;
  json(): unknown;
}

/** Those keys that begin with a prefix, or from `start` and before `end`; at most `limit`. `reverse` starts at the last key, and reads in descending order. */
export type Range =
  | { prefix: Bytes; limit?: number; reverse?: boolean; start?: never; end?: never }
  | { start?: Bytes; end?: Bytes; limit?: number; reverse?: boolean; prefix?: never };

/**
 * The object's state (the shard's, in shard scope), ordered by the bytes of its keys. A call is one transaction. A write over a bound
 * throws Invalid; one for which the shard has no room throws Failed.
 */
export const state: {
  /** The bytes under a key; undefined where there is nothing. */
  get(key: Bytes): Uint8Array | undefined;
  /** The text under a key. Throws Failed where it is not text. */
  getText(key: Bytes): string | undefined;
  /** The JSON value under a key; undefined where there is nothing. `T` is what was written there: nothing checks it. */
  getJson<T = unknown>(key: Bytes): T | undefined;
  /** Writes text or bytes under a key: for good, or until they expire. */
  set(key: Bytes, value: Bytes, expiry?: Expiry): void;
  /** Writes a value as JSON. */
  setJson<T>(key: Bytes, value: AsJson<T>, expiry?: Expiry): void;
  /** Removes a key and its value; it is no error where there is none. */
  delete(key: Bytes): void;
  /** Reads rows in order of their keys, page by page as they are asked for. */
  scan(range?: Range): Generator<Row, void, undefined>;
};

/** A setting of the deployment (`--config KEY=VALUE`); undefined where it is not set. */
export function config(key: string): string | undefined;

type Log = (message: unknown, context?: string) => void;
/** Writes to the node's log. */
export const log: { readonly [level in "trace" | "debug" | "info" | "warn" | "error" | "critical"]: Log };

/** Encodes text as UTF-8. */
export function encode(text: string): Uint8Array;
/** Decodes UTF-8; undefined where the bytes are none. */
export function decode(bytes: Uint8Array): string | undefined;
