// A WebSocket that reconnects through the cluster's nodes.
//
// The protocol has no acknowledgements, so a message that was sent on a broken connection may or may not have
// been processed. It is never resent. The connection's `close` update reports it instead.

import { fromNetworkError, toError } from "./errors.js";
import { HEALTHY_MS, Reconnector, SILENCE_MS } from "./reconnect.js";
import { SocketConnection, diagnoseHandshake, isWs } from "./socket-connection.js";
import { Inbox, Outbox, notSent } from "./socket-queues.js";
import { toHeaders } from "./text.js";

/** Default time that `send` and `close` may wait. It is a call's default timeout, which outlasts a failover. */
const TIMEOUT_MS = 10_000;
/** Default size of each queue: twice the largest message that a workload can allow. */
const BUFFER_BYTES = 16 << 20;
/** The longest delay that timers support. A longer one, such as `Infinity`, would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
const NORMAL_CLOSURE = 1000;
/** The error codes of the close codes after which reconnecting with the same token would not help. */
const PERMANENT_CLOSES = new Map([
  [1002, "bad-request"],
  [1007, "bad-request"],
  [1008, "rejected"],
  [1009, "too-large"],
  [3000, "unauthenticated"],
]);

/** @typedef {import("./reconnect.js").Outcome} Outcome */
/** @typedef {import("./client.js").SocketUpdate} SocketUpdate */
/** @typedef {import("./client.js").WebSocketConstructor} WebSocketConstructor */
/** @typedef {import("./socket-connection.js").SocketRequest} SocketRequest */

export class Socket {
  #WebSocket;
  #timeout;
  #inbox;
  #outbox;
  #reconnector;
  #stop = new AbortController();
  /** @type {SocketConnection | undefined} */
  #connection;
  /** The number of connections that have opened. */
  #connections = 0;
  /** The number of messages in doubt whose `close` update the application has not read. */
  #unreported = 0;
  /** @type {import("./errors.js").Failure | undefined} The first error reply that `close` discarded. */
  #discardedError;
  #discardedErrors = 0;
  #running;
  /** @type {Promise<void> | undefined} */
  #closing;
  /** @type {{ error: unknown, wasRead: boolean } | undefined} */
  #failure;

  /**
   * @param {import("./reconnect.js").Endpoint} endpoint
   * @param {WebSocketConstructor | undefined} constructor
   * @param {import("./client.js").ConnectOptions} options
   */
  constructor(endpoint, constructor, options) {
    const { signal, onBreak, bufferBytes = BUFFER_BYTES } = options;
    const silence = Math.min(options.silence ?? SILENCE_MS, TIMER_MS_MAX);
    const timeout = Math.min(options.timeout ?? TIMEOUT_MS, TIMER_MS_MAX);
    const headers = toHeaders(options.headers);
    this.#WebSocket = constructor ?? globalThis.WebSocket;
    if (typeof this.#WebSocket !== "function") {
      const remedy = 'install the package "ws", and pass its constructor: new Client(servers, { WebSocket })';
      throw new TypeError(`this runtime has no global WebSocket: ${remedy}`);
    }
    if (!isWs(this.#WebSocket) && [...headers].length > 0) {
      throw new TypeError('the standard WebSocket cannot send headers: use `token`, `params` or the package "ws"');
    }
    if (!(bufferBytes > 0)) throw new TypeError("bufferBytes must be positive");
    this.#timeout = timeout;
    this.#inbox = new Inbox(bufferBytes);
    this.#outbox = new Outbox(bufferBytes, timeout);
    this.#reconnector = new Reconnector(endpoint, headers, this.#stop.signal, silence, (error) => {
      this.#outbox.lastBreak = error.detail;
      onBreak?.(error);
    });
    const abort = () => {
      this.#inbox.clear();
      this.#fail(signal?.reason);
    };
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    this.#running = this.#run(headers, silence, endpoint.pin)
      .catch((error) => this.#fail(error))
      .finally(() => signal?.removeEventListener("abort", abort));
  }

  /** @param {string | ArrayBuffer | ArrayBufferView} data */
  async send(data) {
    if (this.#failure) throw this.#failure.error;
    if (this.#closing) throw notSent("the socket is closed", false);
    // Bytes are copied, because the caller may reuse its buffer while the message waits.
    if (typeof data === "string") return this.#outbox.send(data);
    if (data instanceof ArrayBuffer) return this.#outbox.send(new Uint8Array(data.slice(0)));
    if (!ArrayBuffer.isView(data)) throw new TypeError("a message must be a string, an ArrayBuffer or a typed array");
    return this.#outbox.send(new Uint8Array(data.buffer, data.byteOffset, data.byteLength).slice());
  }

  close() {
    if (this.#closing) return this.#closing;
    this.#closing = this.#close();
    // Discard incoming messages from here on. Otherwise they could block the closing handshake.
    for (let update; (update = this.#inbox.shift()); ) this.#discard(update);
    this.#connection?.resume();
    return this.#closing;
  }

  /** @returns {Promise<IteratorResult<SocketUpdate, undefined>>} */
  async next() {
    while (!this.#closing && !this.#failure?.wasRead) {
      const update = this.#inbox.shift();
      if (update) {
        if (update.kind === "close") this.#unreported -= update.sent;
        if (!this.#inbox.isFull) this.#connection?.resume();
        return { done: false, value: update };
      }
      if (this.#failure) {
        this.#failure.wasRead = true;
        throw this.#failure.error;
      }
      await this.#inbox.changed();
    }
    return { done: true, value: undefined };
  }

  async return() {
    await this.close();
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  async #close() {
    await this.#outbox.drained();
    this.#stop.abort();
    this.#inbox.notify();
    const connection = this.#connection;
    if (connection?.openedAt === undefined) connection?.abort("the socket is closed");
    else connection.close();
    const timer = setTimeout(() => connection?.abort("the closing handshake timed out"), this.#timeout);
    await this.#running;
    clearTimeout(timer);
    if (this.#unreported === 0 || this.#failure?.wasRead) {
      if (!this.#discardedError) return;
      const detail = `${this.#discardedErrors} message(s) failed, and their errors were not read. The first: ${this.#discardedError.detail}`;
      throw toError({ ...this.#discardedError, detail, retryable: false }, false, 1);
    }
    const detail = `${this.#unreported} message(s) were sent on a connection that did not close cleanly`;
    const cause = this.#failure?.error;
    throw toError({ code: "no-answer", detail, executed: "unknown", retryable: false, cause }, true, 1);
  }

  /** @param {unknown} error */
  #fail(error) {
    this.#failure ??= { error, wasRead: false };
    this.#stop.abort();
    this.#connection?.abort("the socket is closed");
    this.#outbox.rejectAll(error);
    this.#inbox.notify();
  }

  /**
   * @param {Headers} headers
   * @param {number} silence
   * @param {SocketRequest["pin"]} pin
   */
  async #run(headers, silence, pin) {
    for (let attempt; (attempt = await this.#reconnector.nextAttempt()) && !this.#stop.signal.aborted; ) {
      await this.#reconnector.backOff(await this.#connect({ ...attempt, headers, silence, pin }));
      while (this.#inbox.isFull && !this.#stop.signal.aborted) await this.#inbox.changed();
    }
  }

  /**
   * Runs one connection until it ends.
   * @param {SocketRequest} request
   * @returns {Promise<Outcome>}
   */
  async #connect(request) {
    const number = this.#connections + 1;
    const onOpen = () => {
      this.#connections = number;
      this.#deliver({ kind: "open", connection: number });
      this.#outbox.attach(connection, number);
    };
    const connection = new SocketConnection(this.#WebSocket, request, onOpen, (data) => {
      if (this.#inbox.isFull && !connection.canPause) return connection.abort("the receive buffer is full");
      this.#deliver({ kind: "message", connection: number, data });
      if (this.#inbox.isFull) connection.pause();
    });
    this.#connection = connection;
    const { code, reason, handshake } = await connection.ended;
    this.#connection = undefined;
    const { origin } = new URL(request.url);
    if (connection.openedAt === undefined) {
      const known = connection.canPause ? handshake : await diagnoseHandshake(request, this.#stop.signal);
      const outcome = known ?? { failure: fromNetworkError(origin, new Error(reason || "the handshake failed"), false) };
      return this.#connections > 0 && mayBeBadDeploy(outcome.failure) ? { ...outcome, isPermanent: false } : outcome;
    }
    // The node answers the client's close frame only after all earlier messages have run.
    if (!(this.#stop.signal.aborted && code === NORMAL_CLOSURE)) this.#unreported += connection.sent;
    this.#deliver({ kind: "close", connection: number, code, reason, sent: connection.sent });
    const errorCode = PERMANENT_CLOSES.get(code);
    const detail = errorCode && reason ? reason : `${origin}: closed with code ${code}${reason && `: ${reason}`}`;
    return {
      failure: { code: errorCode ?? "no-answer", detail, executed: "no", retryable: !errorCode },
      isPermanent: errorCode !== undefined,
      wasOpen: true,
      wasHealthy: performance.now() - connection.openedAt >= HEALTHY_MS,
    };
  }

  /** @param {SocketUpdate} update */
  #deliver(update) {
    if (this.#closing) this.#discard(update);
    else if (!this.#failure) this.#inbox.push(update);
  }

  /**
   * Drops an update that the application will not read. `close` reports the errors among them.
   * @param {SocketUpdate} update
   */
  #discard(update) {
    const error = update.kind === "message" ? parseErrorReply(update.data) : undefined;
    this.#discardedError ??= error;
    if (error) this.#discardedErrors++;
  }
}

/**
 * Returns the error if a message is a node's report that an earlier message failed.
 * @param {string | Uint8Array} data
 * @returns {import("./errors.js").Failure | undefined}
 */
function parseErrorReply(data) {
  if (typeof data !== "string" || !data.includes('"executed"')) return undefined;
  try {
    const { status, code, detail, executed, retryable } = JSON.parse(data);
    const isError = status >= 400 && [code, detail, executed].every((field) => typeof field === "string");
    return isError ? { status, code, detail, executed, retryable } : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns true if a rejected reconnect may succeed after a rollback: the handler failed, or
 * accepts no subscriptions. Status 426 is a component's reply to `diagnoseHandshake`, not to the handshake.
 * @param {import("./errors.js").Failure} failure
 */
function mayBeBadDeploy({ code, status = 0 }) {
  return status >= 500 || ([400, 404, 405, 426].includes(status) && code !== "unknown-workload");
}
