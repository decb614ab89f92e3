// Code outside of functions. It runs while the component is built, and what it leaves in memory is in every instance. So it has no
// call, and no deployment. Where it reads a setting, the clock or random numbers, the build has it run at the start of each instance instead.

import { callerPlace, ownCallerPlace } from "./caller-place.js";
import { context, owningCall } from "./context.js";

/** The marker that the build looks for in an error. JSON with `deferral` and `notes` follows it. */
export const FOUND = "shardloom-found:";

/** "build" or "instance" while such code runs. */
let starting;
/** The first reason why top-level code cannot run during the build. */
let deferral;
const notes = new Set();

/** Says that such code runs from here on, in the "build" or in an "instance"; or with nothing, that it has ended. */
export function setStarting(where) {
  starting = where;
}

/** Whether the component is being built. */
export function isBuilding() {
  return starting === "build" || starting === "description";
}

/** Whether top-level code is running only to describe a class. */
export function isDescribing() {
  return starting === "description";
}

/** Whether top-level code is running. */
export function isStarting() {
  return starting !== undefined;
}

/** Refuses what only a call has. */
export function expectCall(what) {
  if (starting !== undefined) throw new Error(`${what} only during a call: move this line into a handler function`);
  if (owningCall()?.hasEnded) throw new Error(`${what} only during a call, and the call that started this code has ended: await it before returning`);
  if (context.isHousekeeping && context.current.call === undefined) throw new Error(`${what} only during a call, not in a timeout of top-level code: use a timer`);
}

/** Ends the first build, because top-level code needs a node. `action` says for what, as in "computes with crypto.subtle". */
export function expectDeployment(action) {
  if (starting === "description") throw new Error(`the top-level code ${action}`);
  if (starting !== "build") return;
  deferral ??= `${callerPlace() ?? "the handler or a package"} ${action}`;
  tellFound();
}

/**
 * Makes top-level code run at the start of each instance, because it has read a value that must not be the same in all of them.
 *
 * @param {string} action As in "reads the clock".
 * @param {boolean} includesPackages
 */
export function expectInstance(action, includesPackages) {
  if (starting !== "build" || deferral !== undefined) return;
  const place = callerPlace();
  if (place !== undefined && (includesPackages || !place.includes("node_modules"))) deferral = `${place} ${action}`;
}

/** Notes that the handler's own code takes something from the build that looks as if it were the instance's. */
export function noteAtBuild(words) {
  if (starting !== "build") return;
  const place = ownCallerPlace();
  if (place !== undefined) notes.add(`${place} ${words}`);
}

/** Ends a build that has something to hear, also where the handler has caught the first error. */
export function tellFound() {
  if (deferral !== undefined || notes.size > 0) throw new Error(`${FOUND}${JSON.stringify({ deferral, notes: [...notes] })}`);
}
