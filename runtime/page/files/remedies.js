// What is wrong, as the node says it in words, and what helps: commands become buttons where the page can do the same.
// They come as data. In the words there may be some of strangers.

import { NODE_ACTIONS, promote, resume, rollBack } from "./actions.js";
import { cluster } from "./cluster.js";
import { segment } from "./words.js";

/** @import { Action } from './actions.js' */

/**
 * A trouble: what it is, since when, and what helps.
 *
 * @typedef {object} Trouble
 * @property {string} text
 * @property {string} [since] how long it has lasted
 * @property {string[]} commands that help
 * @property {Action[]} actions that do the same
 * @property {{ label: string, href: string }[]} links to where more is to be seen
 */

/** Matches commands that discard data. They stay in the warning's text, which says when to use them. */
const DESTRUCTIVE = /^shardloom (node remove|undeploy) | --(force|abort|accept-data-loss)\b/;

/**
 * @param {string} warning
 * @returns {Trouble}
 */
export function troubleOf(warning) {
  const place = cluster.status?.warnings.indexOf(warning);
  const helping = cluster.status?.remedies.filter((remedy) => remedy.warning === place) ?? [];
  const commands = helping.map((remedy) => remedy.command).filter((command) => !DESTRUCTIVE.test(command));
  const wordsOf = (/** @type {string} */ command) => command.split(" ").slice(1);
  const isAction = (/** @type {Action | undefined} */ action) => action !== undefined;
  return {
    text: cluster.named(warning),
    since: / for (\d+ (?:s|min|h|days?)(?: \d+ min)?)\b/.exec(warning)?.[1],
    commands,
    actions: commands.map(wordsOf).map(actionOf).filter(isAction),
    links: helping.map(({ command }) => linkOf(wordsOf(command))).filter((link) => link !== undefined),
  };
}

/**
 * @param {string[]} words
 * @returns {Action | undefined}
 */
function actionOf([topic, name, argument]) {
  if (!name) return undefined;
  const isDeployed = cluster.workloads?.some((workload) => workload.name === name);
  const canary = cluster.workloads?.find((workload) => workload.name === name)?.canary;
  switch (topic) {
    case "node": {
      const act = /** @type {keyof typeof NODE_ACTIONS} */ (name);
      const member = cluster.status?.nodes.find((node) => node.id === argument);
      return member && NODE_ACTIONS[act]?.(member.id);
    }
    case "resume":
      return isDeployed ? resume(name) : undefined;
    case "promote":
      return canary ? promote(name, canary.version) : undefined;
    case "rollback":
      return canary ? rollBack(name, canary.version) : undefined;
    default:
      return undefined;
  }
}

/**
 * @param {string[]} words
 * @returns {{ label: string, href: string } | undefined}
 */
function linkOf([topic, name, flag]) {
  if ((topic === "timers" || topic === "messages") && name && flag === "--dead-letters") {
    return { label: `View dead letters for ${name}`, href: `#workloads/${segment(name)}` };
  }
  if (topic === "node" && flag) return { label: `View ${cluster.nameOf(flag)}`, href: `#map/node/${flag}` };
  if (topic === "why" && name) return { label: `View shard ${name}`, href: `#map/${name}` };
  return undefined;
}
