// What somebody can do to the cluster: each as a button, as a command, and as a request.

import { cluster } from "./cluster.js";
import { commandLine } from "./command-line.js";
import { count, number, quoted, segment } from "./words.js";

/**
 * @typedef {object} Action
 * @property {string} label what the button says
 * @property {string[]} command the words behind `shardloom`
 * @property {string[]} [operands] further arguments, which may start with a dash
 * @property {Record<string, string | number>} [options] options whose values may start with a dash
 * @property {'reader' | 'deployer' | 'admin'} role who may do it
 * @property {string} method
 * @property {string} path
 * @property {Record<string, string | number | boolean | undefined>} [query]
 * @property {unknown} [body]
 * @property {'quiet' | 'harm'} [kind] how the button looks, if it is not what helps
 * @property {() => string} [question] what is lost by it: it is asked before what cannot be undone, or costs something
 * @property {(reply: any) => string} done what came of it
 */

/** @param {Action} action */
export function commandOf(action) {
  return commandLine(action.command.map(quoted).join(" "), action.operands ?? [], action.options);
}

const workload = (/** @type {string} */ name) => `/v1/workloads/${segment(name)}`;

/**
 * Returns the option that limits a command to a gateway. Without it, the name refers to the whole application.
 *
 * @param {string} name
 * @param {number} expect
 */
function workloadOnly(name, expect) {
  return cluster.applications?.some((application) => application.name === name) ? { expect } : undefined;
}

/**
 * @param {string} name
 * @param {number} version
 * @returns {Action}
 */
export function promote(name, version) {
  return {
    label: "Promote to all shards",
    command: ["promote", name],
    options: workloadOnly(name, version),
    role: "deployer",
    method: "POST",
    path: `${workload(name)}/promote`,
    query: { expect: version },
    question: () => `Version ${version} of ${name} will run on all shards. You can roll back later.`,
    done: (reply) => `${name} version ${reply.version} is now running on all shards.`,
  };
}

/**
 * @param {string} name
 * @param {number} expect the version on the screen: the canary if there is one
 * @param {number} [to] without it, a canary ends
 * @returns {Action}
 */
export function rollBack(name, expect, to) {
  return {
    label: to === undefined ? "Roll back canary" : `Roll back to version ${to}`,
    command: ["rollback", name, ...(to === undefined ? [] : ["--to", String(to)])],
    options: workloadOnly(name, expect),
    kind: "quiet",
    role: "deployer",
    method: "POST",
    path: `${workload(name)}/rollback`,
    query: { to, expect },
    question: () =>
      to === undefined
        ? `The canary will stop, and the current version of ${name} will run on all shards.`
        : `Version ${to} of ${name} will run on all shards. State written by newer versions is not reverted.`,
    done: (reply) =>
      reply.canary
        ? `Canary version ${reply.canary} rolled back.`
        : `${name} rolled back to version ${reply.version}.`,
  };
}

/**
 * @param {string} name
 * @returns {Action}
 */
export function pause(name) {
  return {
    label: "Pause timers and messages",
    command: ["pause", name],
    role: "deployer",
    method: "POST",
    kind: "quiet",
    path: `${workload(name)}/pause`,
    question: () =>
      `Timers and messages for ${name} will not run until you resume them. Calls are not affected.`,
    done: () => `Timers and messages paused for ${name}.`,
  };
}

/**
 * @param {string} name
 * @returns {Action}
 */
export function resume(name) {
  return {
    label: "Resume timers and messages",
    command: ["resume", name],
    role: "deployer",
    method: "POST",
    path: `${workload(name)}/resume`,
    done: () => `Timers and messages resumed for ${name}.`,
  };
}

/**
 * @param {string} name
 * @param {number} expect the version on the screen: the canary if there is one
 * @returns {Action}
 */
export function undeploy(name, expect) {
  return {
    label: "Undeploy",
    command: ["undeploy", name],
    kind: "harm",
    role: "deployer",
    method: "DELETE",
    path: workload(name),
    query: { expect },
    question: () =>
      `Calls to ${name} will fail. Its state is retained for the next deploy with the same name.`,
    done: () => `${name} undeployed. Its state is retained.`,
  };
}

/**
 * @param {string} name
 * @param {number} expect the version on the screen: the canary if there is one
 * @returns {Action}
 */
export function deleteState(name, expect) {
  return {
    label: `Delete ${name} and its state`,
    command: ["undeploy", name, "--delete-state"],
    kind: "harm",
    role: "deployer",
    method: "DELETE",
    path: workload(name),
    query: { delete_state: true, expect },
    question: () => `All state of ${name} will be deleted from every node. This cannot be undone.`,
    done: (reply) => `${name} undeployed. ${count(reply.rows_deleted ?? 0, "row")} of state deleted.`,
  };
}

/**
 * @param {string} label
 * @param {string} act
 * @param {string} id
 * @param {Partial<Action>} more
 * @returns {Action}
 */
function ofNode(label, act, id, more) {
  return {
    label,
    command: ["node", act, cluster.wordFor(id)],
    role: "admin",
    method: "POST",
    path: `/v1/admin/nodes/${segment(id)}/${act}`,
    done: () => "Done.",
    ...more,
  };
}

/** What an administrator does to a node, by the word of the command. */
export const NODE_ACTIONS = {
  add: (/** @type {string} */ id) =>
    ofNode(`Activate ${cluster.nameOf(id)}`, "add", id, {
      done: () => `${cluster.nameOf(id)} is active.`,
    }),
  drain: (/** @type {string} */ id) =>
    ofNode(`Drain ${cluster.nameOf(id)}`, "drain", id, {
      kind: "quiet",
      question: () => `All shards will move off ${cluster.nameOf(id)} without downtime. ${without(id)}`,
      done: () =>
        `${cluster.nameOf(id)} is draining. When it is drained, you can stop and remove it.`,
    }),
  quarantine: (/** @type {string} */ id) =>
    ofNode(`Quarantine ${cluster.nameOf(id)}`, "quarantine", id, {
      kind: "quiet",
      question: () =>
        `${cluster.nameOf(id)} will keep its replicas and its vote, but own no shards until you release it.`,
      done: () => `${cluster.nameOf(id)} is quarantined and is handing over its shards.`,
    }),
  release: (/** @type {string} */ id) =>
    ofNode(`Release ${cluster.nameOf(id)}`, "release", id, {
      done: () => `${cluster.nameOf(id)} can own shards again.`,
    }),
  remove: (/** @type {string} */ id) =>
    ofNode(`Permanently remove ${cluster.nameOf(id)}`, "remove", id, {
      kind: "harm",
      question: () => `${cluster.nameOf(id)} will shut down and can never rejoin. ${without(id)}`,
      done: () => `${cluster.nameOf(id)} removed. You can delete its data.`,
    }),
  "remove --force": (/** @type {string} */ id) => removeByForce(id),
};

/**
 * @param {string} id
 * @returns {Action}
 */
function removeByForce(id) {
  const held = () => cluster.member(id)?.shards_held ?? 0;
  const lost = () =>
    held() > 0
      ? `It has replicas of ${count(held(), "shard")}. Any data that exists only on this node will be lost. `
      : "";
  const action = NODE_ACTIONS.remove(id);
  return {
    ...action,
    command: ["node", "remove", cluster.wordFor(id), "--force"],
    query: { force: true },
    question: () => `Do this only if ${cluster.nameOf(id)} will never return. ${lost()}${without(id)}`,
  };
}

/**
 * What the cluster could not survive without a node.
 *
 * @param {string} id
 */
function without(id) {
  const warning = cluster.member(id)?.removal_warning;
  return warning ? `Without this node, ${warning}.` : "";
}

/** @returns {Action} */
export function stepDown() {
  return {
    label: "Transfer leadership",
    kind: "quiet",
    command: ["step-down"],
    role: "admin",
    method: "POST",
    path: "/v1/admin/step-down",
    done: (reply) => `${cluster.nameOf(reply.leader)} is now the leader.`,
  };
}

/**
 * @param {string} name
 * @returns {Action}
 */
export function revokeToken(name) {
  return {
    label: "Revoke",
    kind: "quiet",
    command: ["token", "revoke", name],
    role: "admin",
    method: "DELETE",
    // A getter, so that a token named `.` fails when it is revoked and not when it is listed.
    get path() {
      return `/v1/admin/access/${segment(name)}`;
    },
    question: () => `Requests that use token ${name} will be rejected. This cannot be undone.`,
    done: () => `Token ${name} revoked.`,
  };
}

/**
 * @param {string} plan
 * @param {number} moves
 * @returns {Action}
 */
export function carryOut(plan, moves) {
  return {
    label: "Apply plan",
    command: ["rebalance", "now", "--plan", plan],
    role: "admin",
    method: "POST",
    path: "/v1/admin/rebalance",
    body: { plan },
    question: () => `${count(moves, "shard")} will move. Calls to each shard pause for about a second.`,
    done: (reply) => `${number(reply.moves)} moves scheduled. Progress is shown below.`,
  };
}

/**
 * @param {string} name
 * @param {string} key
 * @param {string} timer
 * @param {'run' | 'drop'} act
 * @returns {Action}
 */
export function changeTimer(name, key, timer, act) {
  return {
    label: act === "run" ? "Run now" : "Delete",
    kind: act === "run" ? undefined : "quiet",
    command: ["timers"],
    operands: [name, key],
    options: { [act]: timer },
    role: "admin",
    method: "POST",
    path: `${workload(name)}/timers`,
    body: { key, name: timer, act },
    question:
      act === "drop" ? () => `Timer ${timer} for ${key} will be permanently deleted.` : undefined,
    done: () => (act === "run" ? `Timer ${timer} triggered.` : `Timer ${timer} deleted.`),
  };
}

/**
 * @param {string} name
 * @param {string} key
 * @param {number} message
 * @param {'run' | 'drop'} act
 * @returns {Action}
 */
export function changeMessage(name, key, message, act) {
  return {
    label: act === "run" ? "Retry" : "Delete",
    kind: act === "run" ? undefined : "quiet",
    command: ["messages"],
    operands: [name, key],
    options: { [act]: message },
    role: "admin",
    method: "POST",
    path: `${workload(name)}/messages`,
    body: { key, number: message, act },
    question:
      act === "drop"
        ? () => `Message ${message} for ${key} will be permanently deleted without being processed.`
        : undefined,
    done: () =>
      act === "run" ? `Message ${message} queued for retry.` : `Message ${message} deleted.`,
  };
}
