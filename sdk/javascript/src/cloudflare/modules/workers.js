// `cloudflare:workers`. Importing any other name fails the build.

import { unsupportedFunction } from "../unsupported.js";

export { env, exports } from "../bindings.js";
export { waitUntil } from "../request-scope.js";

class Entrypoint {
  /**
   * @param {unknown} ctx
   * @param {unknown} env
   */
  constructor(ctx, env) {
    this.ctx = ctx;
    this.env = env;
  }
}

export class DurableObject extends Entrypoint {}

export class WorkerEntrypoint extends Entrypoint {}

/** Libraries extend this class when they load. Sending an instance fails with an error that has this tag. */
export class RpcTarget {
  get [Symbol.toStringTag]() {
    return "RpcTarget";
  }
}

/** The base of the classes that exist only for `instanceof`. Stubs and their results do not inherit from them. */
class RpcValue {
  constructor() {
    throw new TypeError("Illegal constructor");
  }
}

export class ServiceStub extends RpcValue {
  /** @param {any} value */
  static [Symbol.hasInstance](value) {
    return value?.[Symbol.toStringTag] === "DurableObject";
  }
}

export class RpcPromise extends RpcValue {
  /** @param {any} value */
  static [Symbol.hasInstance](value) {
    return value?.[Symbol.toStringTag] === "RpcPromise";
  }
}

export class RpcProperty extends RpcValue {
  /**
   * A member of a stub is the proxy of a function, and hides the symbols that functions inherit.
   *
   * @param {any} value
   */
  static [Symbol.hasInstance](value) {
    return typeof value === "function" && value[Symbol.hasInstance] === undefined && value instanceof Function;
  }
}

export const RpcStub = unsupportedFunction("RpcStub");
export const WorkflowEntrypoint = unsupportedFunction("Cloudflare Workflows");
