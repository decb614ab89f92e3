// Fails a call of a class that is not resident if it keeps data in a field, such as `count = 0`, where it needs state.

/** The number of a field's parts that are compared. Every call pays for them, and a mistake shows in small values first. */
const PARTS_MAX = 1000;

/**
 * Returns the direct parts of a collection or plain object. Any other value counts as a whole.
 *
 * @param {unknown} value
 * @returns {unknown[] | undefined}
 */
function partsOf(value) {
  if (typeof value !== "object" || value === null) return undefined;
  if (Array.isArray(value)) return value;
  if (value instanceof Set) return [...value];
  if (value instanceof Map) return [...value.keys(), ...value.values()];
  if (Object.getPrototypeOf(value) !== Object.prototype) return undefined;
  // A getter could return another value each time.
  return Object.keys(value).sort().flatMap((name) => [name, Object.getOwnPropertyDescriptor(value, name)?.value]);
}

/**
 * Lists a value's parts breadth first. A collection is represented by its size.
 *
 * @param {unknown} value
 */
function snapshotOf(value) {
  const snapshot = [value];
  for (let index = 0; index < snapshot.length; index++) {
    const parts = partsOf(snapshot[index]);
    if (parts === undefined) continue;
    snapshot[index] = parts.length;
    snapshot.push(...parts.slice(0, PARTS_MAX - snapshot.length));
  }
  return snapshot;
}

/**
 * @param {unknown[]} snapshot
 * @param {unknown} value
 */
function matches(snapshot, value) {
  const current = snapshotOf(value);
  return current.length === snapshot.length && current.every((part, index) => Object.is(part, snapshot[index]));
}

/**
 * Fails the call if it changes a field that had an initial value, unless the next call would see that change because the
 * constructor loads it. A field that starts as undefined or null is scratch space for one call.
 *
 * @param {import("./session.js").Session} session
 * @param {Record<string, unknown>} object
 * @param {string[]} fields
 * @param {() => Record<string, unknown>} constructAgain
 */
export function watchFields(session, object, fields, constructAgain) {
  const watched = fields.filter((field) => object[field] != null).map((field) => ({ field, initial: snapshotOf(object[field]) }));
  session.defer(() => {
    const changed = watched.filter(({ field, initial }) => !matches(initial, object[field]));
    if (changed.length === 0) return;
    const next = constructAgain();
    const lost = changed.find(({ field }) => !matches(snapshotOf(next[field]), object[field]));
    if (lost === undefined) return;
    throw new TypeError(
      `the change to ${session.definition.name}.${lost.field} would be lost, because fields last for one call: ` +
        "store the value with this.state.set(), or declare a field for temporary data without an initial value",
    );
  });
}
