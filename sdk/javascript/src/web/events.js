// `Event` and `EventTarget`. There is no tree of targets, so events neither capture nor bubble.

import { elapsed } from "../clock.js";
import { reportError } from "./report-error.js";
import { defineInterface, expectArguments, isObject, toDictionary } from "./webidl.js";

/** @typedef {{ bubbles?: unknown, cancelable?: unknown, composed?: unknown }} EventInit */
/** @typedef {EventTarget & { aborted: boolean }} Signal */
/** @typedef {{ capture?: unknown, once?: unknown, passive?: unknown, signal?: Signal }} ListenerOptions */
/** @typedef {{ callback: Function | { handleEvent: Function }, capture: boolean, once: boolean, passive: boolean, isRemoved: boolean }} Listener */

const PHASES = { NONE: 0, CAPTURING_PHASE: 1, AT_TARGET: 2, BUBBLING_PHASE: 3 };

class EventState {
  /** @type {EventTarget | null} */
  target = null;
  isDispatching = false;
  isTrusted = false;
  isCancelled = false;
  isPassive = false;
  isStopped = false;
  isStoppedImmediately = false;
  timeStamp = elapsed();

  /**
   * @param {string} type
   * @param {EventInit} init
   */
  constructor(type, init) {
    this.type = type;
    this.bubbles = Boolean(init.bubbles);
    this.cancelable = Boolean(init.cancelable);
    this.composed = Boolean(init.composed);
  }
}

/** @type {(event: Event) => EventState} */
let stateOf;

export class Event {
  #state;

  static {
    stateOf = (event) => event.#state;
  }

  /**
   * @param {string} type
   * @param {EventInit} [init]
   */
  constructor(type, init = undefined) {
    expectArguments(arguments.length, 1);
    this.#state = new EventState(`${type}`, toDictionary(init));
  }

  get type() {
    return this.#state.type;
  }

  get target() {
    return this.#state.target;
  }

  get srcElement() {
    return this.#state.target;
  }

  get currentTarget() {
    return this.#state.isDispatching ? this.#state.target : null;
  }

  get eventPhase() {
    return this.#state.isDispatching ? PHASES.AT_TARGET : PHASES.NONE;
  }

  get bubbles() {
    return this.#state.bubbles;
  }

  get cancelable() {
    return this.#state.cancelable;
  }

  get composed() {
    return this.#state.composed;
  }

  get defaultPrevented() {
    return this.#state.isCancelled;
  }

  get isTrusted() {
    return this.#state.isTrusted;
  }

  get timeStamp() {
    return this.#state.timeStamp;
  }

  get cancelBubble() {
    return this.#state.isStopped;
  }

  set cancelBubble(value) {
    if (value) this.stopPropagation();
  }

  get returnValue() {
    return !this.#state.isCancelled;
  }

  set returnValue(value) {
    if (!value) this.preventDefault();
  }

  composedPath() {
    return this.#state.isDispatching ? [this.#state.target] : [];
  }

  /** @param {string} type */
  initEvent(type, bubbles = false, cancelable = false) {
    if (!this.#state.isDispatching) this.#state = new EventState(`${type}`, { bubbles, cancelable, composed: this.composed });
  }

  preventDefault() {
    if (this.#state.cancelable && !this.#state.isPassive) this.#state.isCancelled = true;
  }

  stopPropagation() {
    this.#state.isStopped = true;
  }

  stopImmediatePropagation() {
    this.#state.isStopped = this.#state.isStoppedImmediately = true;
  }
}

/**
 * Dispatches an event that the runtime created.
 *
 * @type {(target: EventTarget, event: Event) => void}
 */
export let fire;

export class EventTarget {
  /** @type {Map<string, Listener[]> | undefined} */
  #listeners;

  static {
    fire = (target, event) => void target.#dispatch(event, true);
  }

  /**
   * @param {string} type
   * @param {Listener["callback"] | null} callback
   * @param {ListenerOptions | boolean} [options]
   */
  addEventListener(type, callback, options = undefined) {
    expectArguments(arguments.length, 2);
    const { capture, once, passive, signal } = flatten(options);
    if (signal !== undefined && typeof signal?.aborted !== "boolean") throw new TypeError("signal must be an AbortSignal");
    if (callback === null || callback === undefined) return;
    if (!isObject(callback)) throw new TypeError("a listener must be a function or an object");
    if (signal?.aborted || this.#find(type, callback, capture)) return;
    const listener = { callback, capture: Boolean(capture), once: Boolean(once), passive: Boolean(passive), isRemoved: false };
    const name = `${type}`;
    const listeners = (this.#listeners ??= new Map()).get(name);
    if (listeners === undefined) this.#listeners.set(name, [listener]);
    else listeners.push(listener);
    signal?.addEventListener("abort", () => this.#remove(name, listener), { once: true, capture: true });
  }

  /**
   * @param {string} type
   * @param {Listener["callback"] | null} callback
   * @param {ListenerOptions | boolean} [options]
   */
  removeEventListener(type, callback, options = undefined) {
    expectArguments(arguments.length, 2);
    const listener = this.#find(type, callback, flatten(options).capture);
    if (listener) this.#remove(`${type}`, listener);
  }

  /** @param {Event} event */
  dispatchEvent(event) {
    if (!(event instanceof Event)) throw new TypeError("dispatchEvent expects an Event");
    return this.#dispatch(event, false);
  }

  /**
   * @param {string} type
   * @param {unknown} callback
   * @param {unknown} capture
   */
  #find(type, callback, capture) {
    return this.#listeners?.get(`${type}`)?.find((one) => one.callback === callback && one.capture === Boolean(capture));
  }

  /**
   * @param {string} type
   * @param {Listener} listener
   */
  #remove(type, listener) {
    const listeners = this.#listeners?.get(type);
    if (!listener.isRemoved) listeners?.splice(listeners.indexOf(listener), 1);
    listener.isRemoved = true;
  }

  /**
   * @param {Event} event
   * @param {boolean} isTrusted
   */
  #dispatch(event, isTrusted) {
    const state = stateOf(event);
    if (state.isDispatching) throw new DOMException("the event is already being dispatched", "InvalidStateError");
    state.target = this;
    state.isDispatching = true;
    state.isTrusted = isTrusted;
    this.#notify(event, state, true);
    this.#notify(event, state, false);
    state.isDispatching = state.isPassive = state.isStopped = state.isStoppedImmediately = false;
    return !state.isCancelled;
  }

  /**
   * @param {Event} event
   * @param {EventState} state
   * @param {boolean} capture
   */
  #notify(event, state, capture) {
    const listeners = this.#listeners?.get(state.type)?.slice();
    if (listeners === undefined || state.isStopped) return;
    for (let index = 0, listener; (listener = listeners[index]) && !state.isStoppedImmediately; index++) {
      if (listener.capture !== capture || listener.isRemoved) continue;
      if (listener.once) this.#remove(state.type, listener);
      state.isPassive = listener.passive;
      invoke(listener, this, event);
    }
  }
}

/**
 * @param {ListenerOptions | boolean | undefined} options
 * @returns {ListenerOptions}
 */
const flatten = (options) => (isObject(options) ? options : { capture: options });

/**
 * @param {Listener} listener
 * @param {EventTarget} target
 * @param {Event} event
 */
function invoke({ callback }, target, event) {
  try {
    if (typeof callback === "function") callback.call(target, event);
    else callback.handleEvent(event);
  } catch (error) {
    reportError(error);
  }
}

/** The storage of an attribute such as `onabort`. */
export class EventHandler {
  /** @type {Function | null} */
  callback = null;
  #target;
  #type;
  #listener = (/** @type {Event} */ event) => this.callback?.call(this.#target, event);

  /**
   * @param {EventTarget} target
   * @param {string} type
   */
  constructor(target, type) {
    this.#target = target;
    this.#type = type;
  }

  /** @param {unknown} callback */
  set(callback) {
    this.callback = typeof callback === "function" ? callback : null;
    if (this.callback) this.#target.addEventListener(this.#type, this.#listener);
    else this.#target.removeEventListener(this.#type, this.#listener);
  }
}

defineInterface(Event, "Event");
defineInterface(EventTarget, "EventTarget");
for (const [name, value] of Object.entries(PHASES)) {
  for (const object of [Event, Event.prototype]) Object.defineProperty(object, name, { value, enumerable: true });
}
