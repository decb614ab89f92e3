// Shortcuts for the tests of workflows.

import assert from "node:assert/strict";

import { Workflow } from "@shardloom/guest/workflow";

import { world } from "../../testing/world.js";

/**
 * Returns a workflow class whose `run` is the given function.
 *
 * @param {Function} run
 * @param {object} [statics]
 */
export function workflowOf(run, statics = {}) {
  class Flow extends Workflow {}
  Object.assign(Flow.prototype, { run });
  return Object.assign(Flow, statics);
}

/**
 * Starts a run under the key `k`, and runs the turns that are due.
 *
 * @param {Function} run
 * @param {unknown[]} input
 */
export async function started(run, ...input) {
  const object = world.object(workflowOf(run), "k");
  await object.start(...input);
  await world.advance(0);
  return object;
}

/**
 * Returns the rows of an object without the journal.
 *
 * @param {{ $state(): Record<string, unknown> }} object
 */
export const ownState = (object) => Object.fromEntries(Object.entries(object.$state()).filter(([key]) => !key.startsWith("$workflow/")));

export const outline = async (run) => (await run.status()).steps.map(({ name, status }) => `${name} ${status}`);

export async function assertStalled(run, code, pattern = /./) {
  const { stall, stalled, deadLetter, error } = await run.status();
  assert.deepEqual([stall?.code, stalled, deadLetter], [code, true, true], stall?.message ?? error);
  assert.match(stall.message, pattern);
}
