// The subclasses of `Event`. Each adds read-only attributes that its constructor takes as options.

import { Event } from "./events.js";
import { defineInterface, expectArguments } from "./webidl.js";

/**
 * @param {string} name
 * @param {Record<string, unknown>} defaults
 */
function eventType(name, defaults) {
  class Subclass extends Event {
    /** @type {Record<string, unknown>} */
    #attributes = {};

    /**
     * @param {string} type
     * @param {Record<string, unknown>} [init]
     */
    constructor(type, init = undefined) {
      expectArguments(arguments.length, 1);
      super(type, init);
      for (const [key, fallback] of Object.entries(defaults)) {
        const value = init?.[key];
        this.#attributes[key] = value === undefined ? fallback : value;
      }
    }

    static {
      for (const key of Object.keys(defaults)) {
        Object.defineProperty(this.prototype, key, {
          configurable: true,
          /** @this {Subclass} */
          get() {
            return this.#attributes[key];
          },
        });
      }
    }
  }
  defineInterface(Subclass, name);
  return /** @type {new (type: string, init?: Record<string, unknown>) => Event} */ (Subclass);
}

export const CustomEvent = eventType("CustomEvent", { detail: null });
export const ErrorEvent = eventType("ErrorEvent", { message: "", filename: "", lineno: 0, colno: 0, error: undefined });
export const MessageEvent = eventType("MessageEvent", { data: null, origin: "", lastEventId: "", source: null, ports: Object.freeze([]) });
export const PromiseRejectionEvent = eventType("PromiseRejectionEvent", { promise: undefined, reason: undefined });
