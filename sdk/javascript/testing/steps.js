// Runs the same code for synchronous and asynchronous handlers.

/**
 * Runs a generator, and awaits the promises that it yields. Returns a promise only if it yields one.
 *
 * @template T
 * @param {Generator<unknown, T, unknown>} steps
 * @returns {T | Promise<T>}
 */
export function drive(steps, step = steps.next()) {
  while (!step.done) {
    if (step.value instanceof Promise) {
      return step.value.then(
        (value) => drive(steps, steps.next(value)),
        (error) => drive(steps, steps.throw(error)),
      );
    }
    step = steps.next(step.value);
  }
  return step.value;
}
