// The types of `client.object`. They read a class's shape, so this package does not depend on `@shardloom/guest`.

import type { Client, ConnectOptions, FollowOptions, Reply, Socket } from "./client.js";

export interface ObjectOptions {
  /** Milliseconds that a call may take, including retries. Default: the workload's timeout. */
  timeout?: number | undefined;
  /** Stops calls, subscriptions and sockets with the signal's reason. A call that has started may still commit. */
  signal?: AbortSignal | undefined;
  headers?: Record<string, string> | undefined;
}

export interface MethodOptions extends ObjectOptions, Pick<FollowOptions, "after" | "silence" | "onBreak" | "onOpen"> {
  /** Replaces the random key, so that the call can also be repeated after this process has restarted. */
  idempotencyKey?: string | undefined;
}

type Json = string | number | boolean | null | readonly Json[] | { readonly [key: string]: Json };
/** The values that `JSON.stringify` omits from an object, and replaces with null in an array. */
type Omitted = undefined | symbol | ((...values: never) => unknown);
type JsonElement<T> = T extends Omitted ? null : Jsonified<T>;
type Presence<T> = unknown extends T ? "always" : [T] extends [Omitted] ? "never" : [Extract<T, Omitted>] extends [never] ? "always" : "sometimes";
type JsonObject<T> = {
  [Key in keyof T as Key extends symbol ? never : Presence<T[Key]> extends "always" ? Key : never]: Jsonified<T[Key]>;
} & {
  [Key in keyof T as Key extends symbol ? never : Presence<T[Key]> extends "sometimes" ? Key : never]?: Jsonified<Exclude<T[Key], Omitted>>;
};

/** The type of a value after `JSON.stringify` and `JSON.parse`. It is `never` for values that the SDK rejects. */
export type Jsonified<T> = unknown extends T
  ? T
  : T extends Json | undefined | void
    ? T
    : T extends Date | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | ArrayBufferView | bigint | Omitted
      ? never
      : T extends { toJSON(): infer Result }
        ? Jsonified<Result>
        : T extends readonly unknown[]
          ? { [Index in keyof T]: JsonElement<T[Index]> }
          : { [Key in keyof JsonObject<T>]: JsonObject<T>[Key] };

/** An update of a subscription. Check `kind` or `topic` to narrow the type of `data`. */
export type SubscriptionUpdate<State, Events> =
  /** The query's result. It comes first, can come again at any time, and replaces the local state. */
  | { readonly kind: "state"; readonly topic: "state"; readonly data: State; readonly id: string }
  | {
      [Topic in keyof Events & string]:
        /** A committed event. Events arrive exactly once and in order. */
        | { readonly kind: "event"; readonly topic: Topic; readonly data: Jsonified<Events[Topic]>; readonly id: string }
        /** An ephemeral event of a running call. It can be lost or repeated. */
        | { readonly kind: "hint"; readonly topic: Topic; readonly data: Jsonified<Events[Topic]>; readonly id: undefined };
    }[keyof Events & string];

/** A query's result, followed by events. It connects when it is first read, and resumes after a broken connection. */
export interface Subscription<State, Events> extends AsyncIterableIterator<SubscriptionUpdate<State, Events>> {
  /** The ID of the last update. Pass it as `after` to resume in a new subscription. */
  readonly lastId: string | undefined;
  /** Ends the connection and the loop that reads it. Leaving the loop does the same. */
  close(): void;
  next(): Promise<IteratorResult<SubscriptionUpdate<State, Events>, undefined>>;
  [Symbol.asyncIterator](): this;
}

export interface RemoteCall<Args extends readonly unknown[], Result> {
  /** Calls the method, with retries. Rejects with a `CallError`. */
  (...args: Args): Promise<Result>;
  /** Returns the same method with other options: `room.say.with({ timeout: 60_000 })("hi")`. */
  with(options: MethodOptions): this;
}

export interface RemoteQuery<Args extends readonly unknown[], Result, Events> extends RemoteCall<Args, Result> {
  /** Subscribes to a `@query` that declares `events`. */
  subscribe(...args: Args): Subscription<Result, Events>;
}

/** Decorators do not change types, so every method has `subscribe`. */
type RemoteMethod<Method, Events> = Method extends (...args: infer Args) => infer Result
  ? unknown extends Result
    ? RemoteQuery<Args, Result, Events>
    : RemoteQuery<Args, Jsonified<Awaited<Result>>, Events>
  : never;

/** The properties that the proxy does not turn into methods. */
type ProxyName = "then" | "toJSON" | `$${string}` | `__${string}` | symbol;
type ReservedName<Class> = Class extends { "~shardloom": { reserved: infer Name } } ? Name : never;
type EventsOf<Class> = Class extends { "~shardloom": { events: infer Events } } ? Events : Record<string, unknown>;
type MethodName<Class, Name extends keyof Class> = Name extends ProxyName | ReservedName<Class>
  ? never
  : Class[Name] extends (...args: never) => unknown
    ? Name
    : never;

/** The public methods of a class, or of an interface that describes a class in another language. */
export type RemoteObject<Class> = {
  readonly [Name in keyof Class as MethodName<Class, Name>]: RemoteMethod<Class[Name], EventsOf<Class>>;
} & {
  /** Opens a WebSocket to the class's socket hooks. It connects in the background, and reconnects. */
  $connect(options?: ConnectOptions): Socket;
};

/** The default class, which has every method. */
export type UntypedClass = Record<string, (...args: unknown[]) => unknown>;

type JsonReply = Pick<Reply, "body" | "json" | "tries">;

/** One object, and the functions that reach it. This is internal to the package. */
export interface Target {
  client: Pick<Client, "connect" | "follow"> & { ask(...args: Parameters<Client["ask"]>): Promise<JsonReply> };
  workload: string;
  key: string;
  call(method: string, body: string, options: MethodOptions, idempotencyKey: string | undefined): Promise<JsonReply>;
  /** Absent if the node retries the calls, which then need no key. */
  newIdempotencyKey?(): string;
}

export const SUBSCRIPTION_OPTIONS: string[];
export function randomIdempotencyKey(): string;

export function objectProxy(target: Target, options: ObjectOptions): object;

export {};
