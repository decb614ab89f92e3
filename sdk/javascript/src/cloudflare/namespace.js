// The binding of a Durable Object class.

import { log } from "../log.js";
import { DurableObjectId, idFromString, keyOf, keyOfName, newUniqueId } from "./id.js";
import { createStub } from "./stub.js";
import { unsupported } from "./unsupported.js";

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
  /** @type {Map<string, string> | undefined} */
  #keysByName;

  /** @param {string} className */
  constructor(className) {
    this.#className = className;
  }

  /** @param {string} name */
  idFromName(name) {
    const text = `${name}`;
    return new DurableObjectId(this.#keysByName?.get(text) ?? this.#deriveKey(text), text);
  }

  /** @param {string} name */
  #deriveKey(name) {
    const key = keyOfName(this.#className, name);
    if (this.#keysByName === undefined || this.#keysByName.size === CACHED_NAMES_MAX) this.#keysByName = new Map();
    if (name.length <= CACHED_NAME_LENGTH_MAX) this.#keysByName.set(name, key);
    return key;
  }

  /** @param {string} text */
  idFromString(text) {
    return idFromString(this.#className, `${text}`);
  }

  /** @param {{ jurisdiction?: string }} [options] */
  newUniqueId(options) {
    this.jurisdiction(options?.jurisdiction);
    return newUniqueId(this.#className);
  }

  /**
   * @param {DurableObjectId} id
   * @param {Record<string, unknown>} [options]
   */
  get(id, options) {
    if (options !== undefined) reportIgnored(options);
    if (!(id instanceof DurableObjectId)) throw new TypeError("Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.");
    if (!keyOf(id).startsWith(`${this.#className}/`)) throw new TypeError("Durable Object ID is not valid for this namespace.");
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

  /** @param {string} [name] */
  jurisdiction(name) {
    if (name) throw unsupported("jurisdictions");
    return this;
  }
}
