// Makes the clock and random numbers throw. Otherwise, the clock would show 1970, and
// `Math.random` would continue a sequence that was seeded by the build.

/** @param {string} name */
const unavailable = (name) => () => {
  throw new Error(`${name} is not available: the result must depend only on the arguments`);
};

/** Runs after the top-level code of the project, because some packages use `Math.random` while they load. */
export function requireDeterminism() {
  Math.random = unavailable("Math.random()");
  Date.now = unavailable("Date.now()");
  globalThis.Date = new Proxy(Date, {
    apply: unavailable("Date()"),
    construct: (target, values, subclass) =>
      values.length === 0 ? unavailable("new Date()")() : Reflect.construct(target, values, subclass),
  });
}
