// The engine replaces lone surrogates with U+FFFD in every string that goes to the host. These wrappers do so in tests.

/// <reference lib="es2024.string" />

/**
 * Repairs a string, or the strings in a list, record or variant. Bytes and resources are returned as they are.
 *
 * @template T
 * @param {T} value
 * @returns {T}
 */
export function wellFormed(value) {
  if (typeof value === "string") return value.isWellFormed() ? value : /** @type {T} */ (value.toWellFormed());
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return /** @type {T} */ (value.map(wellFormed));
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  let result = value;
  for (const name in value) {
    const field = wellFormed(value[name]);
    if (field !== value[name]) result = { ...result, [name]: field };
  }
  return result;
}

/**
 * Wraps a function or method of the host.
 *
 * @param {Function} imported
 */
export function wrapFunction(imported) {
  /** @type {(this: unknown, ...values: unknown[]) => unknown} */
  return function (...values) {
    return imported.apply(this, values.map(wellFormed));
  };
}

/** @type {WeakSet<Function>} */
const wrappedResources = /* @__PURE__ */ new WeakSet();

/**
 * Wraps the methods of a resource class in place, because the host creates its instances.
 *
 * @param {Function} resource
 */
export function wrapResource(resource) {
  if (wrappedResources.has(resource)) return;
  wrappedResources.add(resource);
  for (const owner of [resource, resource.prototype]) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
      if (typeof value === "function" && name !== "constructor") Object.defineProperty(owner, name, { value: wrapFunction(value) });
    }
  }
}

/** @typedef {{ headers: [string, string][], body: Uint8Array }} Reply */

/** @param {Reply} reply */
const wellFormedReply = ({ headers, body }) => ({ headers: wellFormed(headers), body });

/**
 * @param {unknown} thrown
 * @returns {never}
 */
function rethrow(thrown) {
  // Only the error case of the result goes to the host.
  throw /** @type {{ tag?: unknown }} */ (thrown)?.tag === undefined ? thrown : wellFormed(thrown);
}

/**
 * Wraps the export of a shard handler. An HTTP component's export needs no wrapper, because it returns a resource.
 *
 * @param {{ handle(request: unknown): Reply | PromiseLike<Reply> }} handler
 */
export function wrapHandler(handler) {
  return {
    /** @param {unknown} request */
    handle(request) {
      try {
        const reply = handler.handle(request);
        return "then" in reply ? reply.then(wellFormedReply, rethrow) : wellFormedReply(reply);
      } catch (error) {
        return rethrow(error);
      }
    },
  };
}
