// The binding of a Durable Object class.

import { DurableObjectId, idFromName, idFromString, keyOf, newUniqueId } from "./id.js";
import { createStub } from "./stub.js";
import { unsupported } from "./unsupported.js";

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

  /** @param {DurableObjectId} id */
  get(id) {
    if (!(id instanceof DurableObjectId)) throw new TypeError("Failed to execute 'get' on 'DurableObjectNamespace': parameter 1 is not of type 'DurableObjectId'.");
    if (!keyOf(id).startsWith(`${this.#className}/`)) throw new TypeError("Durable Object ID is not valid for this namespace.");
    return createStub(id);
  }

  /** @param {string} name */
  getByName(name) {
    return createStub(this.idFromName(name));
  }

  /** @param {string} [name] */
  jurisdiction(name) {
    if (name) throw unsupported("jurisdictions");
    return this;
  }
}
