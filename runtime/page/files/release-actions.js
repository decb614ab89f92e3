// The buttons that switch all workloads of an application at once.

import { doing } from "./doing.js";
import { fill, make } from "./dom.js";
import { segment } from "./words.js";

/** @import { Application } from '../shapes.js' */
/** @import { Action } from './actions.js' */

export function releaseActions() {
  const buttons = make("div", { class: "remedies" });
  let shown = "";
  const show = (/** @type {Application} */ { name, release, canary, releases, modified }) => {
    const before = releases.find((candidate) => candidate.release === release)?.before;
    const target = releases.find((candidate) => candidate.release === before && candidate.available)?.release;
    // An unchanged button keeps its focus and its last result.
    const state = JSON.stringify([release, canary, target, modified]);
    if (state === shown) return;
    shown = state;
    if (canary) {
      fill(buttons, doing(promote(name, canary)), doing(cancelCanary(name, canary)));
    } else if (target) {
      fill(buttons, doing(rollBack(name, release, target, modified)));
    } else {
      const reason = before ? `The versions of release ${before} are no longer retained.` : "There is no earlier release.";
      fill(buttons, make("p", { class: "note" }, `No rollback is available. ${reason}`));
    }
  };
  return { element: make("div", { class: "card" }, buttons), show };
}

/**
 * @param {string} name
 * @param {'promote' | 'rollback'} operation
 * @returns {Pick<Action, 'command' | 'role' | 'method' | 'path'>}
 */
function request(name, operation) {
  return { command: [operation, name], role: "deployer", method: "POST", path: `/v1/applications/${segment(name)}/${operation}` };
}

/**
 * @param {string} name
 * @param {number} canary
 * @returns {Action}
 */
function promote(name, canary) {
  return {
    ...request(name, "promote"),
    label: `Promote release ${canary}`,
    query: { expect: canary },
    question: () => `Release ${canary} of ${name} will run on all shards, including its gateway. You can roll back later.`,
    done: (reply) => `${name} release ${reply.release} is now running on all shards.`,
  };
}

/**
 * @param {string} name
 * @param {number} canary
 * @returns {Action}
 */
function cancelCanary(name, canary) {
  return {
    ...request(name, "rollback"),
    label: "Roll back canary",
    kind: "quiet",
    query: { expect: canary },
    question: () => `Release ${canary} will stop, and the current release of ${name} will run on all shards.`,
    done: (reply) => `Canary release ${reply.canary} rolled back.`,
  };
}

/**
 * @param {string} name
 * @param {number} expect the release on the screen
 * @param {number} release
 * @param {string[]} modified the workloads that differ from the current release
 * @returns {Action}
 */
function rollBack(name, expect, release, modified) {
  const lines = [`All workloads of ${name} will return to release ${release}. State written by newer releases is not reverted.`];
  if (modified.length > 0) lines.push(`These were changed on their own since release ${expect}: ${modified.join(", ")}.`);
  return {
    ...request(name, "rollback"),
    label: `Roll back to release ${release}`,
    options: { release },
    query: { release, expect },
    question: () => lines.join("\n"),
    done: (reply) => `${name} rolled back to release ${reply.release}.`,
  };
}
