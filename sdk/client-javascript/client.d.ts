import type { ObjectOptions, RemoteObject, UntypedClass } from "./object.js";

export type {
  Jsonified,
  MethodOptions,
  ObjectOptions,
  RemoteObject,
  Subscription,
  SubscriptionUpdate,
} from "./object.js";

/** What became of a call: it did not run; it ran and nothing of it remains; nobody knows. */
export type Executed = "no" | "rolled-back" | "unknown";

/** What the workload answered, and who it was. */
export class Reply {
  private constructor();
  readonly body: Uint8Array;
  readonly headers: Headers;
  /** How many tries it took. */
  readonly tries: number;
  /** The body as text. */
  text(): string;
  /** The body as the JSON value that it is. */
  json(): unknown;
  /** The node that ran the call. */
  readonly node: string | undefined;
  /** The shard of the key. */
  readonly shard: number | undefined;
  /** The epoch under which the node owns the shard. */
  readonly epoch: number | undefined;
}

/** A call without a reply. Its subclasses say what to do about it. */
export abstract class CallError extends Error {
  /** One of the API's codes, or one of the client's own, which the README lists. */
  readonly code: string;
  readonly detail: string;
  readonly executed: Executed;
  readonly retryable: boolean;
  /** The HTTP status; undefined where there was no answer. */
  readonly status: number | undefined;
  readonly epoch: number | undefined;
  /** The call's key, given or generated. Use it to repeat a call that is in doubt. */
  readonly idempotencyKey: string | undefined;
  readonly tries: number;
}
/** The workload refused. Nothing of the call remains. */
export abstract class Refused extends CallError {}
/** The workload calls the request invalid. */
export class Invalid extends Refused {}
/** The workload has no such thing. */
export class NotFound extends Refused {}
/** The request contradicts the workload's state. */
export class Conflict extends Refused {}
/** The workload failed in another way that it reported. */
export class Failed extends Refused {}
/** The workload's guest trapped, went over a limit or ran too long. Nothing of the call remains. */
export class GuestFault extends CallError {}
/** The cluster did not come to it in time. The call did not run and may be made again. */
export class Unavailable extends CallError {}
/** Nobody knows whether the call ran. */
export class InDoubt extends CallError {}
/** The call cannot succeed as it is: unknown workload, too large, and the like. It did not run. */
export class BadCall extends CallError {}

export interface CallOptions {
  /** With it the cluster answers a second try as it did the first. */
  idempotencyKey?: string;
  /** Milliseconds that the call may take, all tries together; 10,000 unless set. */
  timeout?: number;
  headers?: Record<string, string>;
  /** Stops waiting, and rejects with the signal's reason. A call that has started may still commit. */
  signal?: AbortSignal | undefined;
}

export type AskOptions = Omit<CallOptions, "idempotencyKey">;

/** A bearer token, or a function that returns a fresh one. The function is called before each attempt. */
export type Token = string | (() => string | Promise<string>);

/** URL parameters. For a shard handler, the names `method` and `key` are reserved. A parameter that is undefined or null is omitted. */
export type Params = Record<string, string | null | undefined> | [string, string | null | undefined][] | URLSearchParams;

/** The standard `WebSocket` constructor, or that of the `ws` package. */
export type WebSocketConstructor = new (url: string, ...rest: any[]) => any;

/** Selects the calls that go directly to their key's owner. With "safe", only calls that can be retried do. */
export type Routing = "safe" | "all" | "off";

export interface ClientOptions {
  /** The ID from `shardloom status`. Nodes of other clusters reject the client's requests. Default: learned from replies. */
  cluster?: string | undefined;
  /** Default: "safe". In every mode, the client contacts only the URLs that it was given. */
  routing?: Routing | undefined;
  /** Maximum number of attempts per call or query. Default: 8, or the number of nodes plus one if that is more. */
  triesMax?: number;
  /** Sent with every request that has no `authorization` header. */
  token?: Token | undefined;
  /** Default: the global `WebSocket`. */
  WebSocket?: WebSocketConstructor | undefined;
}

export interface FollowOptions {
  params?: Params;
  /** Goes on behind the event with this id, such as the `lastId` of an earlier feed. */
  after?: string | undefined;
  headers?: Record<string, string>;
  /** Stops the feed: reading it throws the signal's reason. */
  signal?: AbortSignal;
  /** Milliseconds without a byte after which the connection counts as broken; 45,000 unless set. */
  silence?: number;
  /** Is told why, each time before the feed tries again. */
  onBreak?: (why: CallError) => void;
  /** Called for each connection that opens. A feed that resumes yields nothing if it has missed no event. */
  onOpen?: () => void;
}

/** An update from a feed. The data of a binary event is a `Uint8Array`: include that in `Data` if you publish any. */
export type Update<Data extends string | Uint8Array = string> =
  /** The answer to the question. It can come at any time, and replaces all that is known. */
  | { readonly kind: "state"; readonly topic: "state"; readonly data: string; readonly id: string }
  /** What a call has published: once, and in order. */
  | { readonly kind: "event"; readonly topic: string; readonly data: Data; readonly id: string }
  /** What a call tells while it runs. It may be missing, or come twice. */
  | { readonly kind: "hint"; readonly topic: string; readonly data: Data; readonly id: undefined };

/** The state of an object, and what it publishes then. Reading it throws a CallError where it is refused. */
export class Feed<Data extends string | Uint8Array = string> implements AsyncIterableIterator<Update<Data>> {
  private constructor();
  /** The place behind all that has been yielded. */
  readonly lastId: string | undefined;
  /** Ends the connection, and the loop that reads the feed. Leaving that loop does the same. */
  close(): void;
  next(): Promise<IteratorResult<Update<Data>, undefined>>;
  return(): Promise<IteratorResult<Update<Data>, undefined>>;
  [Symbol.asyncIterator](): this;
}

export interface ConnectOptions {
  params?: Params;
  /** Requires `ws`. The standard `WebSocket` cannot send headers. */
  headers?: Record<string, string>;
  /** Ends the socket immediately. Reading and sending then throw the signal's reason. */
  signal?: AbortSignal;
  /** Milliseconds that `send` may wait for a connection or for buffer space, and `close` for the node. Default: 10,000. */
  timeout?: number;
  /** Milliseconds without data after which a handshake fails or, with `ws`, a connection is broken. Default: 45,000. */
  silence?: number;
  /** The size of the queue of unread messages, and of the queue of unsent messages. Default: 16 MiB each. */
  bufferBytes?: number;
  /** Called with the reason before each attempt to reconnect. */
  onBreak?: (why: CallError) => void;
}

/** An update from a socket. `connection` numbers the socket's connections, starting at 1. */
export type SocketUpdate =
  /** A connection has opened. The opening reply follows, unless the handler omits it. Events may have been missed. */
  | { readonly kind: "open"; readonly connection: number }
  /** A text or binary message: the opening reply, the reply to a message, an error or an event. */
  | { readonly kind: "message"; readonly connection: number; readonly data: string | Uint8Array }
  /** A connection has ended. Of the `sent` messages that were sent on it, the last ones may not have been processed. */
  | {
      readonly kind: "close";
      readonly connection: number;
      readonly code: number;
      readonly reason: string;
      readonly sent: number;
    };

/** A WebSocket that reconnects. After a permanent failure, reading and sending throw a CallError. */
export class Socket implements AsyncIterableIterator<SocketUpdate> {
  private constructor();
  /**
   * Sends a text or binary message once, and resolves to the number of the connection that took it. Waits while
   * there is no connection or its buffer is full. If the promise is rejected, the message was not sent.
   */
  send(data: string | ArrayBuffer | ArrayBufferView): Promise<number>;
  /**
   * Sends the waiting messages, closes the connection and ends the loop that reads the socket. Leaving that loop does
   * the same. Rejects with InDoubt if messages may have been lost and the application has not read that `close` update.
   */
  close(): Promise<void>;
  next(): Promise<IteratorResult<SocketUpdate, undefined>>;
  return(): Promise<IteratorResult<SocketUpdate, undefined>>;
  [Symbol.asyncIterator](): this;
}

/** Sends a call to its key's owner if possible, and otherwise to the current node, which changes when it fails. */
export class Client {
  constructor(servers: string | readonly string[], options?: ClientOptions);
  /** Returns a proxy for one object of a class. It sends nothing until a method is called. */
  object<Class = UntypedClass>(workload: string, key: string, options?: ObjectOptions): RemoteObject<Class>;
  /** Makes one call. Rejects with a CallError where there is no reply by the deadline. */
  call(
    workload: string,
    key: string,
    method?: string,
    body?: string | Uint8Array,
    options?: CallOptions,
  ): Promise<Reply>;
  /** Asks a question. It writes nothing, so it is sent again where its answer is lost, and is never in doubt. */
  ask(workload: string, key: string, method?: string, options?: AskOptions): Promise<Reply>;
  /** Follows an object. The feed connects when it is first read, and comes back by itself after each break. */
  follow<Data extends string | Uint8Array = string>(
    workload: string,
    key: string,
    method?: string,
    options?: FollowOptions,
  ): Feed<Data>;
  /** Subscribes to the feed of an HTTP component. `path` is the percent-encoded part of the URL after `/w/NAME`. */
  followPath<Data extends string | Uint8Array = string>(
    workload: string,
    path?: string,
    options?: FollowOptions,
  ): Feed<Data>;
  /** Opens a WebSocket to a method of a shard handler. It connects in the background. */
  connect(workload: string, key: string, method?: string, options?: ConnectOptions): Socket;
  /** Opens a WebSocket to an HTTP component. `path` is the percent-encoded part of the URL after `/w/NAME`. */
  connectPath(workload: string, path?: string, options?: ConnectOptions): Socket;
  /** Subscribes to a feed that a gateway forwards. The client's URL is the gateway's origin, and `path` is percent-encoded. */
  followGateway<Data extends string | Uint8Array = string>(path: string, options?: FollowOptions): Feed<Data>;
  /** Opens a WebSocket that a gateway forwards. The client's URL is the gateway's origin, and `path` is percent-encoded. */
  connectGateway(path: string, options?: ConnectOptions): Socket;
}

/** Joins the parts of a handler's `TextStream`. A gap is filled when the stream repeats its text. */
export class TextAssembler {
  /** The text up to the first gap. It starts again when the handler's call does. */
  readonly text: string;
  /** Adds a part, and returns `text`. */
  add(part: { attempt: string; offset: number; text: string }): string;
}
