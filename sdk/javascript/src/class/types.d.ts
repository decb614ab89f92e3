// The public types of classes. `index.d.ts` exports them.

/** Milliseconds, or text such as `"500ms"`, `"30s"`, `"15m"`, `"2h"`, `"7d"` and `"1 hour 30 minutes"`. */
export type Duration = number | string;

/** A timer's due time. A plain duration means `{ after }`, and a `Date` means `{ at }`. */
export type When =
  | Duration
  | Date
  | { after: Duration; at?: never; every?: never }
  | { at: Date | number; after?: never; every?: never }
  | { every: Duration; after?: never; at?: never; first?: never; zone?: never }
  /** A calendar schedule, such as `{ every: "1 day", first: "03:00", zone: "Europe/Berlin" }`. */
  | { every: string; first: string; zone: string };

/** The deploy settings that a class declares. `shardloom.toml` and the flags of a deploy override the timeout and limits. */
export interface Settings {
  /** Keeps each active object in memory, so that its fields last between calls. They are a cache of its state. */
  resident?: boolean;
  /** Lets the timeouts of a resident object outlive its calls. */
  background?: boolean;
  /** The longest time that a call may take, including waiting. At most 15 minutes. */
  timeout?: Duration;
  /** Workload limits, such as `deadline_ms` and `memory_bytes`. */
  limits?: Record<string, number>;
}

/** The keys that start with `prefix`, or those from `start` (inclusive) to `end` (exclusive). `reverse` starts at the last of them. */
export type KeyRange =
  | { prefix: string; limit?: number; reverse?: boolean; start?: never; end?: never }
  | { start?: string; end?: string; limit?: number; reverse?: boolean; prefix?: never };

export interface WriteOptions {
  /** The value's time to live. A later write replaces it. */
  ttl?: Duration;
}

/** An object's durable state, sorted by the UTF-8 bytes of its keys. The types of stored values are not checked. */
export interface State {
  get<T = unknown>(key: string): T | undefined;
  /** Stores a JSON value. Throws for a value that JSON would change, such as a `Date`, a `Map` or `NaN`. */
  set(key: string, value: unknown, options?: WriteOptions): void;
  has(key: string): boolean;
  delete(key: string): void;
  /** Returns keys and values in key order, or in descending order with `reverse`. A string is a prefix. */
  list<T = unknown>(range?: KeyRange | string): [key: string, value: T][];
  getBytes(key: string): Uint8Array | undefined;
  setBytes(key: string, value: Uint8Array, options?: WriteOptions): void;
  listBytes(range?: KeyRange | string): [key: string, value: Uint8Array][];
}

export interface TimerInfo {
  readonly name: string;
  /** Unix milliseconds. Undefined for a dead letter. */
  readonly dueAt: number | undefined;
  /** The interval of a recurring timer, in milliseconds. */
  readonly every: number | undefined;
  readonly method: string;
  readonly args: unknown[];
}

export interface Timers {
  /** Returns false if the timer does not exist. */
  cancel(name: string): boolean;
  /** Lists the object's timers by name. */
  list(): TimerInfo[];
}

/** A WebSocket message. A string is sent as text, bytes as binary, and any other value as JSON text. */
export type Frame = string | Uint8Array | object | number | boolean | null;

/** A client's WebSocket. Messages, closes and data commit with the call's writes. */
export interface Socket<Data = unknown> {
  readonly id: string;
  /** The parameters of the socket's URL. Available only in its own `onConnect` and `onMessage`. */
  readonly params: Readonly<Record<string, string | undefined>>;
  /** Up to 2 KiB of JSON that is stored with the socket. Undefined until it is assigned. */
  data: Data;
  /** The selected subprotocol, or empty. Available only in its own `onConnect` and `onMessage`. */
  readonly protocol: string;
  send(data: Frame): void;
  /** Sends an ephemeral message immediately. It can be lost or repeated, and its call may still fail. */
  hint(data: Frame): void;
  /** Closes the socket after the messages that were sent before. The default code is 1000. */
  close(code?: number, reason?: string): void;
}

export interface Sockets {
  list<Data = unknown>(): Socket<Data>[];
  /** Returns undefined if the socket is not open. */
  get<Data = unknown>(id: string): Socket<Data> | undefined;
  /** Sends a message to every open socket, including the one whose hook is running. */
  broadcast(data: Frame, options?: { except?: Socket | string | readonly (Socket | string)[] }): void;
  /** Like `broadcast`, for an ephemeral message. */
  hint(data: Frame, options?: { except?: Socket | string | readonly (Socket | string)[] }): void;
}

/** The request that `authorize` decides on. */
export interface AuthorizeRequest {
  header(name: string): string | undefined;
  /** The URL parameters of a WebSocket or subscription. Empty for other requests. */
  readonly params: Readonly<Record<string, string | undefined>>;
}

/** The type of any object. Clients read the same property, so they need no import from this package. */
export interface AnyDurable {
  readonly "~shardloom": { readonly events: object; readonly reserved: string };
}

/** The events of a class, by name. */
export type EventsOf<T extends AnyDurable> = T["~shardloom"]["events"];

/** The names of a class's own public methods. Decorators do not change types, so mark helpers `private`. */
export type MethodName<T extends AnyDurable> = {
  [Name in Exclude<keyof T, T["~shardloom"]["reserved"] | `$${string}`>]: T[Name] extends (...args: never) => unknown ? Name : never;
}[Exclude<keyof T, T["~shardloom"]["reserved"] | `$${string}`>];

/** Another object's methods as one-way messages. */
export type MessageStub<T extends AnyDurable> = { [Name in MethodName<T>]: T[Name] extends (...args: infer Args) => unknown ? (...args: Args) => void : never };

/** Another object's methods as queries. They return their results directly, even if they are `async`. */
export type QueryStub<T extends AnyDurable> = {
  [Name in MethodName<T>]: T[Name] extends (...args: infer Args) => infer Result
    ? [Extract<Result, PromiseLike<unknown>>] extends [never]
      ? T[Name]
      : (...args: Args) => Awaited<Result>
    : never;
};

/** The class's own methods as queries. Like `OwnStub`, it infers from the receiver. Synchronous methods fall through to `T`. */
type OwnQueryStub<T> = {
  [Name in keyof T]: <Args extends unknown[], Result extends PromiseLike<unknown>>(
    this: { "~target": Record<Name, (...args: Args) => Result> },
    ...args: NoInfer<Args>
  ) => Awaited<Result>;
} & { "~target": T } & T;

/**
 * The class's own methods as one-way calls. Inside a class, conditional types on `this` are not resolved, so each method infers
 * its parameters from the receiver. `T` adds the private methods, which a mapped type cannot see.
 */
type OwnStub<T> = {
  [Name in keyof T]: <Args extends unknown[]>(this: { "~target": Record<Name, (...args: Args) => unknown> }, ...args: NoInfer<Args>) => void;
} & { "~target": T } & T;

type EventData<Data> = undefined extends Data ? [data?: Data] : [data: Data];

type Reserved =
  | ("key" | "caller" | "sender" | "state" | "timer" | "timers" | "send" | "query" | "publish" | "hint" | "recheck" | "erase" | "sockets")
  | ("authorize" | "onConnect" | "onMessage" | "onClose" | "isInterrupt" | "onReset" | "~shardloom");

/**
 * The base class of a workload's objects. Each key is one object, and each call is one transaction.
 *
 * `Events` maps the names of events to their data. `Hidden` names further methods that stubs omit.
 */
export abstract class Durable<Events extends object = Record<string, unknown>, Hidden extends string = never> {
  static settings?: Settings;
  /** @deprecated Every class is strict, and `false` fails the build. */
  static strict?: boolean;
  /** The WebSocket subprotocols that the class speaks. By default, it selects the client's first. */
  static protocols?: readonly string[];

  /** Exists only as a type. */
  readonly "~shardloom": { readonly events: Events; readonly reserved: Reserved | Hidden };

  readonly key: string;
  /** The authenticated caller, such as `token:NAME`. Undefined for an anonymous client, a timer or a message. */
  readonly caller: string | undefined;
  /** The object that sent this call as a message. */
  readonly sender: { readonly workload: string; readonly key: string } | undefined;
  readonly state: State;
  readonly timers: Timers;
  readonly sockets: Sockets;

  /** Sets or replaces a timer: `this.timer("due", "14d").remind(id)`. The method runs later, so nothing is returned. */
  timer(name: string, when: When): OwnStub<this>;

  /** Sends a one-way message to an object of this class: `this.send("bob").follow(this.key)`. Nothing is returned. */
  send(key: string): OwnStub<this>;
  /** Sends a one-way message to an object of another workload, which needs the grant `call:WORKLOAD`. */
  send<Other extends AnyDurable>(workload: string, key: string): MessageStub<Other>;

  /** Runs a query on an object of this class: `this.query("bob").count()`. It is not part of the transaction. */
  query(key: string): OwnQueryStub<this>;
  /** Runs a query on an object of another workload, which needs the grant `ask:WORKLOAD`. */
  query<Other extends AnyDurable>(workload: string, key: string): QueryStub<Other>;

  /** Publishes an event to subscribers when the call commits. */
  publish<Name extends keyof Events & string>(name: Name, ...data: EventData<Events[Name]>): void;
  /** Sends an ephemeral event immediately. It can be lost or repeated, and its call may still fail. */
  hint<Name extends keyof Events & string>(name: Name, ...data: EventData<Events[Name]>): void;
  /** Runs `authorize` again after the call commits: for the subscribers of an event, or for all subscribers and sockets. */
  recheck(name?: keyof Events & string): void;
  /** Erases the object's state and timers when the call commits. */
  erase(): void;

  /** Runs before each call, query and subscription of a client. For a WebSocket, `method` is `"onConnect"`. False rejects. */
  authorize?(method: string, request: AuthorizeRequest): boolean;
  /** Runs when a WebSocket opens. A result is the socket's first message. Throw to reject the socket. */
  onConnect?(socket: Socket): Frame | void | Promise<Frame | void>;
  /** Runs for each message of a socket. A result is sent to that socket. */
  onMessage?(socket: Socket, data: string | Uint8Array): Frame | void | Promise<Frame | void>;
  /** Runs exactly once after a socket has closed. The socket is no longer listed, but it still has its `data`. */
  onClose?(socket: Socket): unknown;
  /** Runs as a query before each `onMessage`. True aborts the object's running call, which runs again after the message. */
  isInterrupt?(socket: Socket, data: string | Uint8Array): boolean;
  /** With `background`, runs once if the object has lost its memory while timeouts were pending. */
  onReset?(): unknown;
}

/** The result of a Standard Schema's `validate`. */
export type StandardResult<Output = unknown> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly { readonly message: string; readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined }[] };

/** A validator that implements Standard Schema version 1, such as those of Zod, Valibot and ArkType. */
export interface StandardSchema<Output = unknown> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => StandardResult<Output> | Promise<StandardResult<Output>>;
    readonly types?: { readonly output: Output } | undefined;
  };
}

type Schemas = readonly StandardSchema[];
type Outputs<List extends Schemas> = List extends readonly []
  ? never
  : { -readonly [Index in keyof List]: List[Index] extends StandardSchema<infer Output> ? Output : never };

/** Applies to a method that accepts the schemas' outputs. */
type MethodDecorator<List extends Schemas> = (method: (...args: Outputs<List>) => unknown, context: ClassMethodDecoratorContext) => void;

type Published<This, Name> = This extends AnyDurable ? ([Name] extends [keyof EventsOf<This>] ? unknown : { "unknown event": Exclude<Name, keyof EventsOf<This>> }) : unknown;

type QueryDecorator<List extends Schemas, Name> = <This>(
  method: (...args: Outputs<List>) => unknown,
  context: ClassMethodDecoratorContext<This> & NoInfer<Published<This, Name>>,
) => void;

export interface CallOptions {
  /** Aborts the object's running call if that is waiting. The aborted call is retried afterwards. */
  interrupts?: boolean;
  "~standard"?: never;
}

export interface QueryOptions<Name extends string> {
  /** The events that subscribers of this query receive, or `"*"` for all events. */
  events?: readonly Name[] | "*";
  "~standard"?: never;
}

/** Lets clients, timers and messages call a method. Pass one schema for each parameter to validate the arguments. */
export function call(method: (...args: never) => unknown, context: ClassMethodDecoratorContext): void;
export function call<List extends Schemas>(...schemas: List): MethodDecorator<List>;
export function call<List extends Schemas>(options: CallOptions, ...schemas: List): MethodDecorator<List>;
export function call<List extends Schemas>(...schemasAndOptions: [...List, CallOptions]): MethodDecorator<List>;

/** Lets clients and other objects call a read-only method. It does not wait for a running call. It can be `async`, but cannot await I/O or a timer. */
export function query(method: (...args: never) => unknown, context: ClassMethodDecoratorContext): void;
export function query<List extends Schemas>(...schemas: List): QueryDecorator<List, never>;
export function query<List extends Schemas, const Name extends string = never>(options: QueryOptions<Name>, ...schemas: List): QueryDecorator<List, Name>;
export function query<List extends Schemas, const Name extends string = never>(...schemasAndOptions: [...List, QueryOptions<Name>]): QueryDecorator<List, Name>;

/** Lets only timers and other objects' messages call a method. Mark it `private` to hide it from clients' types too. */
export function internal(method: (...args: never) => unknown, context: ClassMethodDecoratorContext): void;
export function internal<List extends Schemas>(...schemas: List): MethodDecorator<List>;

export {};
