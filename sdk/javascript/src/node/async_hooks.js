// `AsyncLocalStorage` and `AsyncResource` of `node:async_hooks`. Stores travel with the SDK's asynchronous context.

import { context } from "../context.js";

/** @typedef {(...args: never[]) => unknown} Callable */
/** @typedef {import("../context.js").Frame["stores"]} Stores */

/** @type {(stores: Stores, callback: Callable, self: unknown, args: unknown[]) => unknown} */
function runWith(stores, callback, self, args) {
  const outer = context.current;
  context.current = { ...outer, stores };
  try {
    return Reflect.apply(callback, self, args);
  } finally {
    context.current = outer;
  }
}

/** @type {(callback: Callable, stores?: Stores) => (this: unknown, ...args: unknown[]) => unknown} */
function bind(callback, stores = context.current.stores) {
  return function (...args) {
    return runWith(stores, callback, this, args);
  };
}

export class AsyncLocalStorage {
  /** @param {Callable} callback */
  static bind(callback) {
    return bind(callback);
  }

  static snapshot() {
    return bind((/** @type {Callable} */ callback, /** @type {never[]} */ ...args) => callback(...args));
  }

  getStore() {
    return context.current.stores?.get(this);
  }

  /** @type {(store: unknown, callback: Callable, ...args: unknown[]) => unknown} */
  run(store, callback, ...args) {
    return runWith(new Map(context.current.stores).set(this, store), callback, undefined, args);
  }

  /** @type {(callback: Callable, ...args: unknown[]) => unknown} */
  exit(callback, ...args) {
    return this.run(undefined, callback, ...args);
  }
}

export class AsyncResource {
  #stores = new Map(context.current.stores);

  /** @param {Callable} callback */
  static bind(callback) {
    return bind(callback);
  }

  /** @type {(callback: Callable, self?: unknown, ...args: unknown[]) => unknown} */
  runInAsyncScope(callback, self, ...args) {
    return runWith(this.#stores, callback, self, args);
  }

  /** @param {Callable} callback */
  bind(callback) {
    return bind(callback, this.#stores);
  }

  emitDestroy() {
    return this;
  }
}
