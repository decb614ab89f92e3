// An index of a bundle's top-level declarations and their uses.

import { parse } from "acorn";

/** @typedef {import("acorn").AnyNode} Node */

/** @type {(node: Node) => Node[]} */
const childrenOf = (node) => Object.values(node).flat().filter((value) => typeof value?.type === "string");

export class References {
  /** @type {Map<string, Node>} The top-level functions and variables. */
  declarations = new Map();
  /** @type {Map<string, Node[]>} */
  #uses = new Map();
  /** @type {Map<Node, Node>} */
  #parents = new Map();
  #script;

  /** @param {string} script */
  constructor(script) {
    this.#script = script;
    const program = parse(script, { ecmaVersion: "latest", sourceType: "module" });
    for (const statement of program.body) {
      if (statement.type === "FunctionDeclaration") this.declarations.set(statement.id.name, statement);
      if (statement.type !== "VariableDeclaration") continue;
      for (const variable of statement.declarations) {
        if (variable.id.type === "Identifier") this.declarations.set(variable.id.name, variable);
      }
    }
    for (const name of this.declarations.keys()) this.#uses.set(name, []);
    this.#index(program);
  }

  /** @param {Node} parent */
  #index(parent) {
    const { computed, key, property, value, id } = Object(parent);
    for (const node of childrenOf(parent)) {
      this.#parents.set(node, parent);
      if (node.type !== "Identifier") {
        this.#index(node);
        continue;
      }
      const isPropertyName = !computed && (node === key || node === property) && node !== value;
      const isDeclaration = node === id && this.declarations.get(node.name) === parent;
      if (!isPropertyName && !isDeclaration) this.#uses.get(node.name)?.push(node);
    }
  }

  /** @param {string} name A top-level name. */
  to(name) {
    return this.#uses.get(name) ?? [];
  }

  /** @param {Node} node */
  parentOf(node) {
    return this.#parents.get(node);
  }

  /** @param {Node} node */
  sourceOf(node) {
    return this.#script.slice(node.start, node.end);
  }

  /**
   * Returns a node and its descendants.
   *
   * @param {Node} node
   * @returns {Node[]}
   */
  within(node) {
    return [node, ...childrenOf(node).flatMap((child) => this.within(child))];
  }

  /**
   * Returns the call or tagged template that has this node as its function.
   *
   * @param {Node} node
   */
  callOf(node) {
    const parent = this.parentOf(node);
    const { callee, tag } = Object(parent);
    return node === callee || node === tag ? parent : undefined;
  }

  /**
   * @param {Node} node A variable or property.
   * @returns {boolean}
   */
  isAssigned(node) {
    const parent = this.parentOf(node);
    switch (parent?.type) {
      case "AssignmentExpression":
      case "AssignmentPattern":
      case "ForInStatement":
      case "ForOfStatement":
        return parent.left === node;
      case "VariableDeclarator":
        return parent.id === node;
      case "UnaryExpression":
        return parent.operator === "delete";
      case "ChainExpression":
      case "Property":
        return this.isAssigned(parent);
      case "ArrayPattern":
      case "ObjectPattern":
      case "RestElement":
      case "UpdateExpression":
        return true;
      default:
        return false;
    }
  }
}
