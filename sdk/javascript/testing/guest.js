// While a handler under test runs, this process has no more than a guest has.

import { promiseHooks } from "node:v8";

import * as globals from "shardloom-test:globals";

import { context } from "../src/context.js";
import { install } from "../src/intl/install.js";
import { PARTS } from "./own-modules.js";

const machineNow = Date.now;
const machinePerformance = performance;

/** The SDK's globals. The console stays that of Node.js, so that its output appears in the test's. */
const GUEST = Object.fromEntries(Object.entries(globals).filter(([name]) => name !== "console"));

/** Functions that need a call. Outside of one, as in a unit test of a helper, they are those of Node.js. */
const PER_CALL = ["clearInterval", "clearTimeout", "fetch", "setInterval", "setTimeout"];

/** The globals that `as-built.js` binds the handler's modules to. Their top-level code runs outside of any call. */
export const web = { ...GUEST, ...Object.fromEntries(PER_CALL.map((name) => [name, (...values) => globalThis[name](...values)])) };

// What `src/promises.js` does in a component.
const [frames, suspended] = [new WeakMap(), []];
const outside = context.current;
promiseHooks.createHook({
  init: (promise) => void frames.set(promise, context.current),
  before(promise) {
    suspended.push(context.current);
    context.current = frames.get(promise) ?? outside;
  },
  after: () => void (context.current = suspended.pop() ?? outside),
});

const enqueue = queueMicrotask;
function queueInContext(callback) {
  if (typeof callback !== "function") throw new TypeError("queueMicrotask expects a function");
  const frame = context.current;
  enqueue(() => {
    context.current = frame;
    try {
      callback();
    } finally {
      context.current = outside;
    }
  });
}

/** A method of dates without the name of the zone behind its text, which QuickJS leaves out. */
function withoutZone(name) {
  const own = Date.prototype[name];
  return [Date.prototype, name, function () { return own.call(this).replace(/ \(.*\)$/, ""); }];
}

/** `Date` with a clock that shows `now()`, unless the test has put one of its own in place. */
function dateAt(now) {
  if (Date.now !== machineNow) return Date;
  return new Proxy(Date, {
    apply: (real) => String(new real(now())),
    construct: (real, given, as) => Reflect.construct(real, given.length > 0 ? given : [now()], as),
    get: (real, name) => (name === "now" ? now : real[name]),
  });
}

/** Installs the guest's globals, with clocks that start at `start` and follow `clock`. Returns a function that undoes it. */
export function asGuest(start, clock) {
  const values = { ...GUEST, queueMicrotask: queueInContext, Date: dateAt(() => start + Math.floor(clock.elapsed)) };
  const monotonicStart = machinePerformance.now();
  const shown = [
    ...Object.entries(values).map(([name, value]) => [globalThis, name, value]),
    [machinePerformance, "now", () => monotonicStart + clock.elapsed],
    withoutZone("toString"),
    withoutZone("toTimeString"),
  ];
  const before = shown.map(([object, name]) => [object, name, Object.getOwnPropertyDescriptor(object, name)]);
  const uninstall = install(PARTS);
  for (const [object, name, value] of shown) Object.defineProperty(object, name, { value, configurable: true, writable: true });
  return () => {
    uninstall();
    for (const [object, name, descriptor] of before) {
      if (descriptor) Object.defineProperty(object, name, descriptor);
      else delete object[name];
    }
  };
}
