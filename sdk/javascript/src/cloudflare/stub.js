// The stub of an object: `fetch` and RPC.

/// <reference lib="esnext.disposable" />

import { Request } from "../web/request.js";
import { isObject } from "../web/webidl.js";
import { keyOf } from "./id.js";
import { requestScope } from "./request-scope.js";
import { encodeValues, valuesOf } from "./rpc-values.js";
import { fetchObject, headOf } from "./stub-fetch.js";
import { unsupported, unsupportedFunction } from "./unsupported.js";
import { isUpgrade, upgradeResponse } from "./upgrade.js";
import { ForwardedSocket } from "./websocket.js";
import { decodeMessage } from "./wire.js";

/** @import { DurableObjectId } from "./id.js" */

const ignore = () => {};

function expectScope() {
  const scope = requestScope();
  if (scope === undefined) throw unsupported("calls between Durable Objects", "call each object from the Worker's fetch handler");
  return scope;
}

/** Sends the calls of one stub, in the order in which they were made. */
class Channel {
  #id;
  /** @type {Promise<void> | undefined} */
  #previous;

  /** @param {DurableObjectId} id */
  constructor(id) {
    this.#id = id;
  }

  /**
   * @param {unknown} input
   * @param {Record<string, unknown>} [init]
   */
  async fetch(input, init) {
    const request = input instanceof Request && init === undefined ? input : new Request(input, init);
    const head = headOf(request, this.#id.name);
    if (isUpgrade(request)) {
      if (!expectScope().isUpgrade) throw unsupported("WebSockets from a Worker to an object", "forward a client's upgrade request");
      return upgradeResponse({ status: 101, webSocket: new ForwardedSocket(keyOf(this.#id), head) });
    }
    return fetchObject(request, head, (message) => this.#send("fetch", message));
  }

  /**
   * @param {string} member
   * @param {unknown[] | null} args Null to read a property.
   */
  async invoke(member, args) {
    const reply = await this.#send("rpc", encodeValues({ name: this.#id.name, member, isCall: args !== null, values: args ?? [] }));
    const [value] = valuesOf(reply.head);
    // Callers may declare the result with `using`.
    if (isObject(value)) Object.defineProperty(value, Symbol.dispose, { value: ignore, configurable: true, writable: true });
    return value;
  }

  /**
   * @param {string} method
   * @param {Uint8Array | Promise<Uint8Array>} message
   */
  async #send(method, message) {
    const scope = expectScope();
    const previous = this.#previous;
    const sending = (async () => {
      await previous;
      return scope.callObject(keyOf(this.#id), method, await message);
    })();
    this.#previous = sending.then(ignore, ignore);
    // Otherwise, a call that is not awaited would be cancelled with its request.
    scope.waitUntil(this.#previous);
    const reply = decodeMessage(await sending);
    if (!("error" in reply.head)) return reply;
    throw reply.head.error instanceof Error ? Object.assign(reply.head.error, { remote: true }) : reply.head.error;
  }
}

const callOnResult = unsupportedFunction("RpcTarget, or other calls on the result of an RPC");

/**
 * Returns a remote member or result, which can be awaited, called, or asked for a property.
 *
 * @param {() => Promise<any>} read
 * @param {(args: unknown[]) => unknown} call
 * @returns {unknown}
 */
function remote(read, call) {
  return new Proxy(ignore, {
    apply: (_target, _this, args) => call(args),
    get(_, name) {
      if (typeof name === "symbol") return name === Symbol.dispose ? ignore : undefined;
      if (name === "then" || name === "catch" || name === "finally") {
        return (/** @type {unknown[]} */ ...callbacks) => Reflect.apply(Promise.prototype[name], read(), callbacks);
      }
      return remote(async () => (await read())[name], callOnResult);
    },
  });
}

const STUB_PROTOTYPE = { [Symbol.toStringTag]: "DurableObject", then: undefined, toJSON: undefined, connect: unsupportedFunction("connect() on a stub") };

/** @param {DurableObjectId} id */
export function createStub(id) {
  const channel = new Channel(id);
  return new Proxy({ __proto__: STUB_PROTOTYPE, id, name: id.name }, {
    get(target, member) {
      if (typeof member === "symbol" || member in target) return Reflect.get(target, member);
      if (member === "fetch") return channel.fetch.bind(channel);
      return remote(() => channel.invoke(member, null), (args) => {
        const result = channel.invoke(member, args);
        return remote(() => result, callOnResult);
      });
    },
  });
}
