// Removes the needless calls that esbuild's `keepNames` adds to a bundle.
//
// That option redefines the name of every function each time it is created, which is slow in an interpreter.
// Only the few functions that esbuild has renamed need it.

import { parse } from "acorn";

/** @typedef {import("acorn").AnyNode} Node */

/** @type {(node: Node | null | undefined) => string | undefined} */
const identifierOf = (node) => (node?.type === "Identifier" ? node.name : undefined);

/**
 * Returns the name that a function has without the call around it.
 *
 * @param {Node} value The call's first argument.
 * @param {Node} parent The call's parent.
 */
function naturalName(value, parent) {
  if (parent.type === "ExpressionStatement" && value.type === "Identifier") return value.name;
  if (value.type !== "FunctionExpression" && value.type !== "ArrowFunctionExpression") return undefined;
  if (value.id) return value.id.name;
  switch (parent.type) {
    case "VariableDeclarator":
      return identifierOf(parent.id);
    case "AssignmentExpression":
    case "AssignmentPattern":
      return identifierOf(parent.left);
    case "Property":
    case "PropertyDefinition":
      return parent.computed ? undefined : identifierOf(parent.key);
    default:
      return undefined;
  }
}

/**
 * Overwrites `__name(f, "f")` with `(f)` and spaces, so that the source map stays valid.
 *
 * @param {string} script A bundle. A minified one is returned unchanged.
 */
export function withoutNeedlessNames(script) {
  const helper = /^var (__name\d*) = /m.exec(script)?.[1];
  if (helper === undefined) return script;
  /** @type {[number, number][]} */
  const ranges = [];

  /** @type {(node: Node, parent: Node) => void} */
  function visit(node, parent) {
    if (node.type === "CallExpression" && identifierOf(node.callee) === helper) {
      const [value, name] = node.arguments;
      if (value && name?.type === "Literal" && name.value === naturalName(value, parent)) {
        ranges.push([node.callee.start, node.callee.end], [script.lastIndexOf(",", name.start), name.end]);
      }
    }
    for (const child of Object.values(node)) {
      if (Array.isArray(child)) child.forEach((element) => element && visit(element, node));
      else if (typeof child?.type === "string") visit(child, node);
    }
  }
  const program = parse(script, { ecmaVersion: "latest", sourceType: "module" });
  visit(program, program);

  let result = "";
  for (const [start, end] of ranges.sort(([one], [other]) => one - other)) {
    result += script.slice(result.length, start) + script.slice(start, end).replace(/./g, " ");
  }
  return result + script.slice(result.length);
}
