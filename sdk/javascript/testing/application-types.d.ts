// The types of `world.application`.

/// <reference types="node" />

import type { AnyDurable, Duration } from "../src/index.js";
import type { ClientOptions, TestObject, TestSocket } from "./object-types.js";
import type { Message, world } from "./world.js";

type World = typeof world;

export interface ApplicationOptions {
  /** The secrets of all workloads. */
  secrets?: Record<string, string>;
  /** Applies the table `[env.NAME]` of shardloom.toml. */
  env?: string;
  /** The gateway's directory. The default is the nearest gateway above the test file. */
  directory?: string | URL;
}

export interface GatewayClientOptions {
  headers?: RequestInit["headers"];
}

export interface GatewayRequest extends RequestInit {
  /** A value to send as the body. The method then defaults to POST. */
  json?: unknown;
}

export interface FeedEvent<Data = unknown> {
  /** The event's topic, or `state` for the result of the query. */
  name: string;
  data: Data;
  ephemeral?: true;
}

/** The client's end of a feed. */
export interface TestFeed {
  /** Undefined while the feed is open. A failed recheck closes it. */
  readonly closed: { reason: string } | undefined;
  /** Returns the events that have arrived since the last read. */
  received<Data = unknown>(): FeedEvent<Data>[];
  close(): void;
}

/** A client of the gateway. A path is relative to the gateway's first hostname, with HTTPS. */
export interface GatewayClient {
  /** Sends a request to the gateway's handler. It does not follow redirects. */
  fetch(path: string | URL, init?: GatewayRequest): Promise<Response>;
  /** Opens a WebSocket. Rejects with the object's error, or with an error that has the `status` of the gateway's response. */
  connect(path: string | URL, options?: GatewayClientOptions): Promise<TestSocket>;
  /** Subscribes to a feed. Rejects like `connect`. */
  subscribe(path: string | URL, options?: GatewayClientOptions): Promise<TestFeed>;
}

/** A failure that a node would only log. `cause` is the handler's error. */
export interface HandlerFailure extends Error {
  readonly workload: string;
  readonly key: string;
  readonly method: string;
}

/**
 * A gateway and its classes. As a client, it has no cookies.
 *
 * An operation rejects with a `HandlerFailure` if an object crashes during it, a timer or message fails, a workflow stalls or
 * fails, or an error is left unhandled.
 */
export interface TestApplication extends GatewayClient, Pick<World, "answers" | "fetched" | "answersOf" | "keysOf" | "asked" | "now"> {
  /** Returns a client that keeps cookies, like one user's browser. */
  client(options?: GatewayClientOptions): GatewayClient;
  /** Returns a stub for one object. `workload` is the name that the gateway's code uses. */
  object<T extends AnyDurable>(workload: string, key: string, options?: ClientOptions): TestObject<T>;
  /** Returns the settings and the log of a workload, by default the gateway. `config` includes its secrets, and can be changed. */
  workload(name?: string): Pick<World, "config" | "logged">;
  /** Runs the pending messages, and the timers and workflow steps that are due, until none is left. */
  deliver(): Promise<void>;
  /** Like `deliver`, but also advances the clock, and runs whatever becomes due in order. */
  advance(duration: Duration): Promise<void>;
  /** Returns the pending messages. Those for workloads outside the application stay pending. */
  messages(): Message[];
  /** Runs `work`, and returns its handlers' failures instead of rejecting. Failed timers and messages are retried as on a node. */
  collectFailures(work: () => unknown): Promise<HandlerFailure[]>;
}
