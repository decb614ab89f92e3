// A node: what it is, what it carries, and what an administrator can do to it.

import { NODE_ACTIONS, stepDown } from "./actions.js";
import { cluster } from "./cluster.js";
import { doing } from "./doing.js";
import { fill, make } from "./dom.js";
import { number } from "./words.js";

/** @import { Member } from '../shapes.js' */

const STATES = {
  live: "is live",
  silent: "is unreachable",
  draining: "is draining",
  quarantined: "is quarantined",
  pending: "is pending activation",
  removed: "was removed",
  unknown: "is in an unknown state",
};

/**
 * @param {string} id
 * @param {AbortSignal} signal
 */
export function nodePanel(id, signal) {
  const title = make("h2");
  const facts = make("dl");
  const actions = make("div", { class: "remedies" });
  let shown = "";
  const show = () => {
    const node = cluster.member(id);
    if (!node) {
      fill(title, cluster.status ? "Node not found" : "Loading…");
      fill(facts);
      fill(actions);
      return;
    }
    const state = node.drained
      ? "is drained and can be stopped"
      : STATES[/** @type {keyof typeof STATES} */ (node.state)];
    fill(title, `${node.name || node.id} ${state}`);
    fill(facts, ...factsOf(node).flatMap(([name, value]) => [make("dt", {}, name), make("dd", {}, value)]));
    // What can be done hangs on these alone. The buttons stay otherwise, and with them what came of a click.
    const now = `${node.state} ${node.role} ${node.drained}`;
    if (now === shown) return;
    shown = now;
    const buttons = actionsFor(node).map((action) => doing(action));
    fill(actions, ...(node.state === "silent" ? recoveryAdvice(buttons) : buttons));
  };
  cluster.watch(["status"], show, signal);
  return make("div", {}, title, facts, actions);
}

/** @param {HTMLElement[]} removal */
function recoveryAdvice(removal) {
  return [
    make("p", {}, "Start the node, or check its network and disk. It rejoins automatically, with its data."),
    make("details", {}, make("summary", {}, "If the node is permanently lost"), ...removal),
  ];
}

/**
 * @param {Member} node
 * @returns {[string, string][]}
 */
function factsOf(node) {
  const labels = Object.entries(node.labels).map(([name, value]) => `${name}=${value}`);
  /** @type {[string, string | null | undefined][]} */
  const facts = [
    ["ID", node.id],
    ["Client address", node.http],
    ["Peer address", node.peer],
    ["Raft role", node.role === "leader" ? "leader" : node.role === "voter" ? "voter" : "non-voter"],
    ["Shards owned", number(node.shards_owned)],
    ["Replicas", number(node.shards_held)],
    ["Zone", node.zone],
    ["Capacity", String(node.capacity)],
    ["Labels", labels.join(", ")],
    ["Quarantine reason", node.quarantine],
    ["Version", node.build?.version],
  ];
  return facts.flatMap(([name, value]) => (value ? [[name, value]] : []));
}

/** @param {Member} node */
function actionsFor(node) {
  const can = NODE_ACTIONS;
  switch (node.state) {
    case "pending":
      return [can.add(node.id), can.remove(node.id)];
    case "draining":
      return [can.add(node.id), can.remove(node.id)];
    case "quarantined":
      return [can.release(node.id), can.drain(node.id)];
    case "silent":
      return [can["remove --force"](node.id)];
    default:
      return [...(node.role === "leader" ? [stepDown()] : []), can.drain(node.id), can.quarantine(node.id)];
  }
}
