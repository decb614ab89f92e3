// Evaluates expressions of a bundle that have the same value in every call and deployment, without running the handler.
//
// The bundle must be unminified output of esbuild, in which no local variable has the name of a top-level one.

/// <reference types="node" />

import { runInNewContext } from "node:vm";

/** @typedef {import("acorn").AnyNode} Node */
/** @typedef {import("./references.js").References} References */

/** The globals that behave the same in Node.js and in a component. */
const GLOBALS = "{ Array, Boolean, JSON, Map, Number, Object, RegExp, Set, String, parseInt, undefined }";
const READING_METHODS = ["at", "concat", "includes", "indexOf", "join", "slice"];
const TIMEOUT_MS = 5000;

/** @param {unknown} value */
const isPrimitive = (value) => Object(value) !== value;

/** @type {(outer: Node, inner: Node) => boolean} */
const contains = (outer, inner) => outer.start <= inner.start && inner.end <= outer.end;

/**
 * Returns the top-level declarations that some code needs, directly or indirectly.
 *
 * @param {References} references
 * @param {Node[]} roots
 */
function dependenciesOf(references, roots) {
  /** @type {Map<string, Node>} */
  const found = new Map();
  const pending = [...roots];
  for (const root of pending) {
    for (const node of references.within(root)) {
      if (node.type === "ThisExpression") throw new Error("the value depends on an object");
      if (node.type !== "Identifier") continue;
      if (/^(localeCompare|toLocale)/.test(node.name)) throw new Error("the value depends on the locale");
      const declaration = references.declarations.get(node.name);
      if (declaration === undefined || found.has(node.name) || !references.to(node.name).includes(node)) continue;
      if (references.to(node.name).some((use) => references.isAssigned(use))) throw new Error(`${node.name} is reassigned`);
      found.set(node.name, declaration);
      pending.push(declaration);
    }
  }
  return found;
}

/**
 * Runs a function body that can use only `GLOBALS`.
 *
 * @param {string} body
 */
function runIsolated(body) {
  /** @type {string[]} */
  const missing = [];
  const scope = new Proxy(runInNewContext(`(${GLOBALS})`), {
    has: () => true,
    get(globals, name) {
      if (typeof name === "string" && !Object.hasOwn(globals, name)) missing.push(name);
      return globals[name];
    },
  });
  const result = runInNewContext(`with (scope) (() => { "use strict"; ${body} })()`, { scope }, { timeout: TIMEOUT_MS });
  if (missing.length > 0) throw new Error(`the value depends on ${missing[0]}`);
  return result;
}

/**
 * Returns whether a use of an object can neither change it nor expose a mutable part of it.
 *
 * @param {References} references
 * @param {Node} use
 * @param {object} value
 */
function onlyReads(references, use, value) {
  const member = references.parentOf(use);
  if (member?.type !== "MemberExpression" || references.isAssigned(member)) return false;
  const property = !member.computed && member.property.type === "Identifier" ? member.property.name : "";
  if (Array.isArray(value) && property === "length") return true;
  if (!Object.values(value).every(isPrimitive)) return false;
  return references.callOf(member) === undefined || READING_METHODS.includes(property);
}

/**
 * Returns the values of expressions. Throws if one is not constant, or if other code might change it.
 *
 * @param {References} references
 * @param {Node[]} expressions
 * @returns {unknown[]}
 */
export function constantValues(references, expressions) {
  const dependencies = dependenciesOf(references, expressions);
  const declarations = [...dependencies.values()].sort((one, other) => one.start - other.start);
  const evaluated = [...declarations, ...expressions];
  // A rejected promise would end the build's own process.
  if (evaluated.flatMap((node) => references.within(node)).some((node) => "async" in node && node.async)) {
    throw new Error("the value depends on an async function");
  }
  const statements = declarations.map((node) => `${node.type === "VariableDeclarator" ? "let " : ""}${references.sourceOf(node)};`);
  const list = `[${expressions.map((node) => `(${references.sourceOf(node)})`)}]`;
  const { first, values, variables } = runIsolated(
    `${statements.join("\n")} return { first: JSON.stringify(${list}), values: ${list}, variables: { ${[...dependencies.keys()]} } };`,
  );
  if (first !== JSON.stringify(values)) throw new Error("the value changes with each evaluation");

  /** @type {(entry: [string, Node]) => boolean} */
  const isImmutable = ([name, node]) => isPrimitive(variables[name]) || "params" in Object(node.type === "VariableDeclarator" ? node.init : node);
  for (const [name, declaration] of dependencies) {
    const value = variables[name];
    const otherUses = references.to(name).filter((use) => !evaluated.some((node) => contains(node, use)));
    if (isPrimitive(value) || otherUses.length === 0) continue;
    const isStateless = isImmutable([name, declaration]) && [...dependenciesOf(references, [declaration])].every(isImmutable);
    const isSafe = (/** @type {Node} */ use) => (isStateless ? references.callOf(use) : onlyReads(references, use, value));
    if (!otherUses.every(isSafe)) throw new Error(`other code might change ${name}`);
  }
  return values;
}
