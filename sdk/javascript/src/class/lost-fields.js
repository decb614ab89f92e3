// Warns when a class that is not resident keeps data in a field, such as `count = 0`, where it needs state.

/// <reference path="../world.d.ts" />

import { log } from "wasi:logging/logging@0.1.0-draft";

/** The context of the log entry. */
export const LOST_FIELD = "lost-field";

/** @type {WeakSet<object>} */
const warned = new WeakSet();

/** @param {unknown} value */
const summaryOf = (value) => (Array.isArray(value) ? value.length : value instanceof Map || value instanceof Set ? value.size : value);

/**
 * Logs a warning, once per instance, if the call changes a field that had an initial value. A field that starts as
 * undefined or null is assumed to be a cache for one call.
 *
 * @param {import("./session.js").Session} session
 * @param {Record<string, unknown>} object
 * @param {string[]} fields
 */
export function watchFields(session, object, fields) {
  const { definition } = session;
  if (warned.has(definition)) return;
  const initial = fields.map((field) => summaryOf(object[field]));
  session.defer(() => {
    const changed = fields.find((field, index) => initial[index] != null && !Object.is(initial[index], summaryOf(object[field])));
    if (changed === undefined) return;
    warned.add(definition);
    log("warn", LOST_FIELD, `the change to ${definition.name}.${changed} is lost, because fields last for one call: store the value with this.state.set()`);
  });
}
