// The binding of a Durable Object class.

import { log } from "../log.js";
import { DurableObjectId, idFromString, keyOf, keyOfName, newUniqueId, prefixFor } from "./id.js";
import { createStub } from "./stub.js";

/** Maximum names per namespace whose keys are remembered, which saves two hashes each. They take up to 200 KiB. */
const CACHED_NAMES_MAX = 512;
/** The keys of longer names, in characters, are not remembered. */
const CACHED_NAME_LENGTH_MAX = 128;

/** The options of a stub that have no effect, and that this instance has not yet reported. */
const unreportedOptions = new Set(["locationHint", "routingMode", "retry", "version"]);

/**
 * These options are only advisory, so they cause a warning instead of an error.
 *
 * @param {Record<string, unknown> | null} options
 */
function reportIgnored(options) {
  for (const name of unreportedOptions) {
    if (options?.[name] !== undefined && unreportedOptions.delete(name)) log.warn?.(`Shardloom ignores the stub option ${name}`);
  }
}

export class DurableObjectNamespace {
  #className;
  #prefix;
  /** @type {Map<string, string> | undefined} */
  #keysByName;

  /**
   * @param {string} className
   * @param {string} [prefix] The prefix of all IDs, in a namespace that is restricted to a jurisdiction.
   */
  constructor(className, prefix = "") {
    this.#className = className;
    this.#prefix = prefix;
  }

  /** @param {string} name */
  idFromName(name) {
    const text = `${name}`;
    return new DurableObjectId(this.#keysByName?.get(text) ?? this.#deriveKey(text), text);
  }

  /** @param {string} name */
  #deriveKey(name) {
    const key = keyOfName(this.#className, name, this.#prefix);
    if (this.#keysByName === undefined || this.#keysByName.size === CACHED_NAMES_MAX) this.#keysByName = new Map();
    if (name.length <= CACHED_NAME_LENGTH_MAX) this.#keysByName.set(name, key);
    return key;
  }

  /** @param {string} text */
  idFromString(text) {
    return idFromString(this.#className, `${text}`);
  }

  /** @param {{ jurisdiction?: string | null }} [options] */
  newUniqueId(options) {
    const prefix = prefixFor(options?.jurisdiction) || this.#prefix;
    if (this.#prefix !== "" && prefix !== this.#prefix) {
      throw new TypeError("newUniqueId called on jurisdictional subnamespace with a different jurisdiction");
    }
    return newUniqueId(this.#className, prefix);
  }

  /**
   * @param {DurableObjectId} id
   * @param {Record<string, unknown>} [options]
   */
  get(id, options) {
    if (options !== undefined) reportIgnored(options);
    if (!(id instanceof DurableObjectId)) throw new TypeError("Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.");
    if (!keyOf(id).startsWith(`${this.#className}/`)) throw new TypeError("Durable Object ID is not valid for this namespace.");
    if (this.#prefix !== "" && !id.toString().startsWith(this.#prefix)) {
      throw new TypeError("get called on jurisdictional subnamespace with an ID from a different jurisdiction");
    }
    return createStub(id);
  }

  /**
   * @param {string} name
   * @param {Record<string, unknown>} [options]
   */
  getByName(name, options) {
    if (options !== undefined) reportIgnored(options);
    return createStub(this.idFromName(name));
  }

  /** @param {string | null} [name] The name of a pool. Without it, the result is not restricted. */
  jurisdiction(name) {
    const prefix = prefixFor(name);
    return prefix === this.#prefix ? this : new DurableObjectNamespace(this.#className, prefix);
  }
}
