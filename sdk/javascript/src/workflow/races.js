// Tells a promise when a race over it has ended, after which that race ignores its value.

/** @type {WeakMap<object, () => void> | undefined} */
let listeners;

/** @param {"race" | "any"} name */
function observe(name) {
  const original = Promise[name];
  Object(Promise)[name] = function (/** @type {unknown} */ promises) {
    const race = Reflect.apply(original, this, [promises]);
    for (const promise of Array.isArray(promises) ? promises : []) {
      const listener = listeners?.get(promise);
      if (listener !== undefined) race.then(listener, listener);
    }
    return race;
  };
}

/**
 * @param {Promise<unknown>} promise
 * @param {() => void} listener
 */
export function onRaceEnd(promise, listener) {
  if (listeners === undefined) {
    listeners = new WeakMap();
    observe("race");
    observe("any");
  }
  listeners.set(promise, listener);
}
