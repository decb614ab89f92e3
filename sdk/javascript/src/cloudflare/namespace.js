// The binding of a Durable Object class.

import { log } from "../log.js";
import { DurableObjectId, idFromName, idFromString, keyOf, newUniqueId } from "./id.js";
import { createStub } from "./stub.js";
import { unsupported } from "./unsupported.js";

/** The options of a stub that have no effect, and that this instance has not yet reported. */
const unreportedOptions = new Set(["locationHint", "routingMode", "retry", "version"]);

/**
 * These options are only advisory, so they cause a warning instead of an error.
 *
 * @param {Record<string, unknown>} [options]
 */
function reportIgnored(options) {
  for (const name of unreportedOptions) {
    if (options?.[name] !== undefined && unreportedOptions.delete(name)) log.warn?.(`Shardloom ignores the stub option ${name}`);
  }
}

export class DurableObjectNamespace {
  #className;

  /** @param {string} className */
  constructor(className) {
    this.#className = className;
  }

  /** @param {string} name */
  idFromName(name) {
    return idFromName(this.#className, `${name}`);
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
    reportIgnored(options);
    if (!(id instanceof DurableObjectId)) throw new TypeError("Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.");
    if (!keyOf(id).startsWith(`${this.#className}/`)) throw new TypeError("Durable Object ID is not valid for this namespace.");
    return createStub(id);
  }

  /**
   * @param {string} name
   * @param {Record<string, unknown>} [options]
   */
  getByName(name, options) {
    return this.get(this.idFromName(name), options);
  }

  /** @param {string} [name] */
  jurisdiction(name) {
    if (name) throw unsupported("jurisdictions");
    return this;
  }
}
