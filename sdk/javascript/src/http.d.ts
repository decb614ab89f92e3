/// <reference path="./world.d.ts" />

import type { Handler } from "wasi:http/handler@0.3.0";
import type { Expiry } from "./expiry.js";
import type { AsJson, Json } from "./json.js";

export type { Handler };

/** Text stands for its UTF-8. */
export type Bytes = string | Uint8Array;

export type { AsJson, Json };

/** One request, with its body: the host holds it whole, so nothing of it has to be awaited. */
export class Request {
  constructor(request: {
    method: string;
    target: string;
    headers: [string, string][];
    body: Uint8Array;
    scheme?: string;
    authority?: string;
  });
  /** `GET` and the like. */
  readonly method: string;
  /** The path behind the workload's name, as it came. */
  readonly path: string;
  /** The parts of the path between its slashes, decoded: `["a", "b c"]` of `/a/b%20c`. Throws an HttpError of 400 where they are no text. */
  readonly segments: string[];
  /** The query as it came, without its question mark. */
  readonly queryText: string;
  /** The headers, in order, names in lower case. */
  readonly headers: [string, string][];
  /** The body, whole. */
  readonly body: Uint8Array;
  /** `http` or `https`. */
  readonly scheme: string;
  /** The host that the caller means, and its port if it says one. */
  readonly authority: string;
  /**
   * The workload and the key that have sent this request as a message; undefined for one of anyone else, a timer's included. It can be
   * trusted on Shardloom alone: other hosts let callers set the header `shardloom-from`.
   */
  readonly sender: { readonly workload: string; readonly key: string } | undefined;
  /**
   * The workload and the key whose handler asks this as a question. It has neither where an admin asks all objects. Undefined for any other
   * request, a client's question included. Trust it as `sender`.
   */
  readonly asker: { readonly workload?: string; readonly key?: string } | undefined;
  /** The id of the socket whose message this is, or whose end it tells; undefined for any other request. Trust it as `sender`. */
  readonly socket: string | undefined;
  /** The frame type of the WebSocket message that this request delivers. Undefined for any other request. */
  readonly frame: "text" | "binary" | undefined;
  /** The first parameter of the query that has this name; undefined where there is none. */
  query(name: string): string | undefined;
  /** The first header of a name; undefined where there is none. */
  header(name: string): string | undefined;
  /** The first cookie of a name; undefined where there is none. */
  cookie(name: string): string | undefined;
  /** The body as text. Throws an HttpError of 400 where it is not UTF-8. */
  text(): string;
  /** The body as the JSON value that it is. Throws an HttpError of 400 where it is none. Check what it is. */
  json(): unknown;
}

/** What a response has beside its body. */
export interface ResponseInit {
  /** 200, unless it is said. */
  status?: number;
  headers?: Record<string, string> | Iterable<readonly [string, string]>;
}

/** One response, as of fetch. From status 500 on, whatever the request wrote is gone. */
export class Response<Body extends Bytes | null | AsyncIterable<Uint8Array> = Bytes | null> {
  /** The body may be a `ReadableStream` or another async iterable. With `--stream`, its chunks are sent as they are produced. */
  constructor(body?: Body, init?: ResponseInit);
  /** A response of JSON. */
  static json<T>(value: AsJson<T>, init?: ResponseInit): Response;
  readonly status: number;
  readonly headers: [string, string][];
  readonly body: Body extends AsyncIterable<Uint8Array> ? Body : Uint8Array;
}

/** The global `Response`, as `fetch` returns it. Not every project has the types of the web. */
export interface FetchResponse {
  readonly status: number;
  readonly bodyUsed: boolean;
}

/** What a handler answers: text or bytes, of status 200, or nothing, of status 204, too. */
export type Answer = Response<Bytes | null | AsyncIterable<Uint8Array>> | FetchResponse | Bytes | AsyncIterable<Uint8Array> | void;

/**
 * Makes the component's export: `export const handler = serve(request => ...)`.
 *
 * An HttpError that the function throws is a response; anything else that it throws is logged and traps.
 */
export function serve(answer: (request: Request) => Answer | Promise<Answer>): Handler;

/** An error that becomes the response, with its message as the body. The request's writes are rolled back. */
export class HttpError extends Error {
  constructor(status: number, message: string);
  readonly status: number;
}

/** The error of a `fetch` without a response. If it is not caught, an HTTP component responds with 502, and a shard handler traps. */
export class FetchError extends TypeError {
  private constructor();
  /** The cause as wasi:http names it: `HTTP-request-denied`, `connection-refused` and so on. */
  readonly code: string;
  /** Set for a network failure. Its `code` is the one that Node.js uses, such as `ECONNREFUSED`. */
  readonly cause?: Error & { code: string };
}

/** The keys that start with `prefix`, or those from `start` (inclusive) to `end` (exclusive). `reverse` starts at the last of them. */
export type BucketRange =
  | { prefix: string; limit?: number; reverse?: boolean; start?: never; end?: never }
  | { start?: string; end?: string; limit?: number; reverse?: boolean; prefix?: never };

/** A key of a bucket, and its value. */
export interface BucketRow {
  readonly key: string;
  readonly value: Uint8Array;
  /** Returns the value as text. Throws an HttpError with status 500 if it is not UTF-8. */
  text(): string;
  json(): unknown;
}

/** A part of the state: values under keys of text. A request is one transaction. */
export interface Bucket {
  /** The bytes under a key; undefined where there is nothing. */
  get(key: string): Uint8Array | undefined;
  /** The text under a key. Throws an HttpError of 500 where it is not text. */
  getText(key: string): string | undefined;
  /** The JSON value under a key; undefined where there is nothing. `T` is what was written there: nothing checks it. */
  getJson<T = unknown>(key: string): T | undefined;
  /** Writes text or bytes under a key: for good, or until they expire. Throws an HttpError of 500 where that is not taken. */
  set(key: string, value: Bytes, expiry?: Expiry): void;
  /** Writes a value as JSON. Throws an HttpError of 500 where that is not taken. */
  setJson<T>(key: string, value: AsJson<T>, expiry?: Expiry): void;
  /** Removes a key and its value; it is no error where there is none. */
  delete(key: string): void;
  /** Whether there is anything under a key. */
  has(key: string): boolean;
  /** All keys, read page by page as they are asked for. */
  keys(): Generator<string, void, undefined>;
  /** Iterates over rows in the order of their keys' UTF-8 bytes, fetching one page at a time. Works only on Shardloom. */
  scan(range?: BucketRange): Generator<BucketRow, void, undefined>;
  /** Adds to the number under a key, which is 0 where there is nothing; returns the sum. */
  increment(key: string, by?: number): number;
}

/**
 * A bucket by its name, of at most 255 bytes; any name has one. It is opened when it is first used.
 *
 * In shard scope, all keys of a shard share a bucket: put the request's key into the name, or each caller sees the rows of others.
 */
export function bucket(name: string): Bucket;

/** A setting of the deployment (`--config KEY=VALUE`); undefined where it is not set. */
export function config(key: string): string | undefined;

type Log = (message: unknown, context?: string) => void;
/** Writes to the node's log. */
export const log: { readonly [level in "trace" | "debug" | "info" | "warn" | "error" | "critical"]: Log };

/** Random bytes that nobody can guess. */
export function randomBytes(length: number): Uint8Array;
/** The same as text: two hexadecimal digits a byte. */
export function randomHex(length: number): string;

/** Encodes text as UTF-8. */
export function encode(text: string): Uint8Array;
/** Decodes UTF-8; undefined where the bytes are none. */
export function decode(bytes: Uint8Array): string | undefined;
