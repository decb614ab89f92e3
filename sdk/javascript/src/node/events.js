// `node:events`: the `events` package, with the helpers that Node.js has added since its release.

/// <reference path="./polyfills.d.ts" />

import EventEmitter from "events/events.js";

import { abortError } from "./errors.js";

/** @typedef {EventEmitter | EventTarget} Source */
/** @typedef {(...args: unknown[]) => void} Listener */

/**
 * Listens for an event, and for the errors that end a wait for it. Returns a function that stops listening.
 *
 * @param {Source} source
 * @param {string} name
 * @param {AbortSignal | undefined} signal
 * @param {Listener} onEvent
 * @param {(error: unknown) => void} onError
 */
function listen(source, name, signal, onEvent, onError) {
  if (signal?.aborted) throw abortError(signal);
  /** @type {[Source, string, Listener][]} */
  const listeners = [[source, name, onEvent]];
  if ("on" in source && name !== "error") listeners.push([source, "error", onError]);
  if (signal) listeners.push([signal, "abort", () => onError(abortError(signal))]);
  for (const [target, event, listener] of listeners) {
    if ("on" in target) target.on(event, listener);
    else target.addEventListener(event, listener);
  }
  return () => {
    for (const [target, event, listener] of listeners) {
      if ("on" in target) target.removeListener(event, listener);
      else target.removeEventListener(event, listener);
    }
  };
}

/**
 * @param {Source} source
 * @param {string} name
 * @param {{ signal?: AbortSignal }} [options]
 * @returns {Promise<unknown[]>}
 */
function once(source, name, { signal } = {}) {
  return new Promise((resolve, reject) => {
    const stop = listen(source, name, signal, (...args) => (stop(), resolve(args)), (error) => (stop(), reject(error)));
  });
}

/**
 * @param {Source} source
 * @param {string} name
 * @param {{ signal?: AbortSignal }} [options]
 * @returns {AsyncIterableIterator<unknown[]>}
 */
function on(source, name, { signal } = {}) {
  /** @type {unknown[][]} */
  const queued = [];
  /** @type {((result: Promise<IteratorResult<unknown[]>>) => void)[]} */
  const waiting = [];
  /** @type {unknown[]} */
  const errors = [];
  let isClosed = false;

  /** @returns {Promise<IteratorResult<unknown[]>>} */
  function next() {
    const value = queued.shift();
    if (value) return Promise.resolve({ value, done: false });
    if (errors.length > 0) return Promise.reject(errors.pop());
    return isClosed ? Promise.resolve({ value: undefined, done: true }) : new Promise((resolve) => waiting.push(resolve));
  }
  function close() {
    stop();
    isClosed = true;
    for (const resolve of waiting.splice(0)) resolve(next());
  }
  const stop = listen(
    source,
    name,
    signal,
    (...args) => (queued.push(args), waiting.shift()?.(next())),
    (error) => (errors.push(error), close()),
  );
  return {
    next,
    return: async () => (close(), { value: undefined, done: true }),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/**
 * @param {number} count
 * @param {Source[]} sources An `EventTarget` has no limit to raise.
 */
function setMaxListeners(count, ...sources) {
  if (sources.length === 0) EventEmitter.defaultMaxListeners = count;
  for (const source of sources) if ("setMaxListeners" in source) source.setMaxListeners(count);
}

export default Object.assign(EventEmitter, { on, once, setMaxListeners });
