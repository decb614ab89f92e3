// The stub of an object, and its RPC.

/// <reference lib="esnext.disposable" />

import { isObject } from "../web/webidl.js";
import { Channel } from "./channel.js";
import { keyOf } from "./id.js";
import { encodeCall, valuesOf } from "./rpc-values.js";
import { fetchObject } from "./stub-fetch.js";
import { unsupported, unsupportedFunction } from "./unsupported.js";

const ignore = () => {};

/** @param {import("./wire.js").Message} reply */
function resultOf({ head }) {
  const value = valuesOf(head)[0];
  // Callers may declare the result with `using`.
  if (typeof value === "object" && value !== null) Object.defineProperty(value, Symbol.dispose, { value: ignore, configurable: true, writable: true });
  return value;
}

/**
 * @param {Channel} channel
 * @param {string} member
 * @param {unknown[] | undefined} args Undefined to read a property.
 */
function invoke(channel, member, args) {
  try {
    return channel.send("rpc", encodeCall(channel.name, member, args), resultOf);
  } catch (error) {
    return Promise.reject(error);
  }
}

/**
 * Returns a member of a remote value. The value can be awaited, or asked for a property.
 *
 * @param {() => Promise<any>} read
 * @param {string | symbol} name
 * @returns {unknown}
 */
function memberOf(read, name) {
  if (typeof name === "symbol") return name === Symbol.dispose ? ignore : undefined;
  if (name === "then" || name === "catch" || name === "finally") {
    return (/** @type {unknown[]} */ ...callbacks) => Reflect.apply(Promise.prototype[name], read(), callbacks);
  }
  const readMember = async () => fieldOf(await read(), name);
  return new Proxy(callOnResult, { get: (_, inner) => memberOf(readMember, inner) });
}

/**
 * Only the fields of a plain object can be read before it has been awaited.
 *
 * @type {(value: any, name: string) => unknown}
 */
function fieldOf(value, name) {
  if (isObject(value) && Object.getPrototypeOf(value) === Object.prototype && Object.hasOwn(value, name)) return Reflect.get(value, name);
  throw Object.assign(new TypeError(`The RPC receiver does not implement the method "${name}".`), { remote: true });
}

const callOnResult = () => {
  throw unsupported("RpcTarget, or other calls on the result of an RPC");
};

/** The prototype of a call's result. That is a real promise, because `await` costs much more with a proxy. */
const RESULT_PROTOTYPE = {
  __proto__: new Proxy({}, { get: (_, name, result) => memberOf(() => result, name) }),
  [Symbol.toStringTag]: "RpcPromise",
  constructor: Promise,
  then: Promise.prototype.then,
  catch: Promise.prototype.catch,
  finally: Promise.prototype.finally,
};

/** The proxy handler of a method or property of an object. */
class MemberHandler {
  /**
   * @param {Channel} channel
   * @param {string} member
   */
  constructor(channel, member) {
    this.channel = channel;
    this.member = member;
  }

  /** @type {(target: unknown, receiver: unknown, args: unknown[]) => unknown} */
  apply(_target, _receiver, args) {
    return Object.setPrototypeOf(invoke(this.channel, this.member, args), RESULT_PROTOTYPE);
  }

  /** @type {(target: unknown, name: string | symbol) => unknown} */
  get(_target, name) {
    return memberOf(() => invoke(this.channel, this.member, undefined), name);
  }
}

/** The proxy handler of a stub. */
class StubHandler extends Channel {
  /** @type {(target: object, member: string | symbol) => unknown} */
  get(target, member) {
    if (typeof member === "symbol" || member in target) return Reflect.get(target, member);
    return member === "fetch" ? fetchObject.bind(undefined, this) : new Proxy(ignore, new MemberHandler(this, member));
  }
}

const STUB_PROTOTYPE = { [Symbol.toStringTag]: "DurableObject", then: undefined, toJSON: undefined, connect: unsupportedFunction("connect() on a stub") };

/** @param {import("./id.js").DurableObjectId} id */
export function createStub(id) {
  const target = Object.create(STUB_PROTOTYPE);
  target.name = id.name;
  target.id = id;
  return new Proxy(target, new StubHandler(keyOf(id), id.name));
}
