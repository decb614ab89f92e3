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
  /** One of the API's codes, or `unreachable`, `no-answer` or `bad-answer`, which are of the client. */
  readonly code: string;
  readonly detail: string;
  readonly executed: Executed;
  readonly retryable: boolean;
  /** The HTTP status; undefined where there was no answer. */
  readonly status: number | undefined;
  readonly epoch: number | undefined;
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
}

export type AskOptions = Omit<CallOptions, "idempotencyKey">;

export interface FollowOptions {
  /** Goes on behind the event with this id, such as the `lastId` of an earlier feed. */
  after?: string | undefined;
  headers?: Record<string, string>;
  /** Stops the feed: reading it throws the signal's reason. */
  signal?: AbortSignal;
  /** Milliseconds without a byte after which the connection counts as broken; 45,000 unless set. */
  silence?: number;
  /** Is told why, each time before the feed tries again. */
  onBreak?: (why: CallError) => void;
}

/** What a feed yields. */
export type Update =
  /** The answer to the question. It can come at any time, and replaces all that is known. */
  | { readonly kind: "state"; readonly topic: "state"; readonly data: string; readonly id: string }
  /** What a call has published: once, and in order. */
  | { readonly kind: "event"; readonly topic: string; readonly data: string; readonly id: string }
  /** What a call tells while it runs. It may be missing, or come twice. */
  | { readonly kind: "hint"; readonly topic: string; readonly data: string; readonly id: undefined };

/** The state of an object, and what it publishes then. Reading it throws a CallError where it is refused. */
export class Feed implements AsyncIterableIterator<Update> {
  private constructor();
  /** The place behind all that has been yielded. */
  readonly lastId: string | undefined;
  /** Ends the connection, and the loop that reads the feed. Leaving that loop does the same. */
  close(): void;
  next(): Promise<IteratorResult<Update, undefined>>;
  return(): Promise<IteratorResult<Update, undefined>>;
  [Symbol.asyncIterator](): this;
}

/** Calls through several nodes: it stays with one while that answers. */
export class Client {
  constructor(servers: string | readonly string[], options?: { triesMax?: number });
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
  follow(workload: string, key: string, method?: string, options?: FollowOptions): Feed;
}
