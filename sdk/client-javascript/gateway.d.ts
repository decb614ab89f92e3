// The client inside a gateway: `@shardloom/client/gateway`.

import type { Params } from "./client.js";
import type { ObjectOptions, RemoteObject, UntypedClass } from "./object.js";

export { BadCall, CallError, Conflict, Failed, GuestFault, InDoubt, Invalid, NotFound, Refused, Unavailable } from "./client.js";

export interface GatewayObjectOptions extends ObjectOptions {
  /** The logged-in user. The class sees the caller `gateway:NAME/SUBJECT`, or no caller if this is empty or undefined. */
  subject?: string | undefined;
}

export interface GatewayCallOptions extends GatewayObjectOptions {
  /** Makes the call commit once even if the gateway's client repeats its request. Each subject has its own keys. */
  idempotencyKey?: string | undefined;
}

export interface GatewayCall<Args extends readonly unknown[], Result> {
  /** Calls the method as its own transaction. Rejects with a `CallError`. */
  (...args: Args): Result;
  /** Returns the same method with other options. */
  with(options: GatewayCallOptions): this;
}

type GatewayMethod<Method> = Method extends (...args: infer Args) => infer Result ? GatewayCall<Args, Result> : never;

/** The public methods of a class. */
export type GatewayObject<Class> = {
  readonly [Name in keyof RemoteObject<Class> as Exclude<Name, "$connect">]: GatewayMethod<RemoteObject<Class>[Name]>;
};

export interface ForwardOptions extends Pick<GatewayObjectOptions, "subject"> {
  /** The query that a feed subscribes to. Omit it for the WebSocket of a class. */
  method?: string;
  /** The arguments of that query. */
  args?: unknown[];
  /** The URL parameters that the object sees. Those of the client's URL are not forwarded. */
  params?: Params;
}

export interface ListKeysOptions {
  /** Lists only the keys that start with this. */
  prefix?: string | undefined;
  /** The `cursor` of the previous page. It does not expire, so a later request can continue the listing. */
  cursor?: string | undefined;
  /** The maximum number of keys in the page. The default is 100, and a page never has more than 1,000. */
  limit?: number | undefined;
  signal?: AbortSignal | undefined;
}

export interface KeyPage {
  /** In the order of their UTF-8 bytes. The last page may be empty. */
  keys: string[];
  /** Undefined on the last page. */
  cursor: string | undefined;
}

/**
 * Returns one page of the keys of a class's objects that have state or a database. The gateway needs the grant `invoke:WORKLOAD`.
 * The class's `authorize` does not run. Rejects with `Unavailable` if a shard cannot be read, so a page never omits keys.
 */
export function listKeys(workload: string, options?: ListKeysOptions): Promise<KeyPage>;

/** Returns a proxy for one object of a class. The gateway needs the grant `invoke:WORKLOAD`. */
export function object<Class = UntypedClass>(workload: string, key: string, options?: GatewayObjectOptions): GatewayObject<Class>;

/** Returns the response that connects a client's WebSocket or feed to an object. For any other request, it has status 400. */
export function forward(request: Request, workload: string, key: string, options?: ForwardOptions): Response;
