// Inserts calls to the hooks of `src/promises.js` into a bundle. Async functions stay native, and no line moves.

import { parse } from "acorn";

const HOOKS = "__shardloomHooks";
/** A local variable of each async function: the context in which it was last suspended. */
const FRAME = "__shardloomFrame";
const ERROR = "__shardloomError";
const CURRENT = `${HOOKS}.context.current`;
const RESUME = `${HOOKS}.resume(${FRAME});`;
const ENTER = `let ${FRAME}=${CURRENT};try{`;
const LEAVE = `}catch(${ERROR}){throw ${HOOKS}.rejected(${ERROR})}`;

/** Expressions whose value is never a promise. */
const NOT_PROMISES = /^(Array|Await|Binary|Object|Unary)Expression$|Literal$/;

/** @typedef {import("acorn").AnyNode} Node */
/** @typedef {{ at: number, text: string }} Insertion */
/** @typedef {{ awaits: number }} AsyncFunction */

class Instrumenter {
  /**
   * In source order.
   *
   * @type {Insertion[]}
   */
  insertions = [];

  /**
   * @param {number} at
   * @param {string} text
   */
  insert(at, text) {
    const insertion = { at, text };
    this.insertions.push(insertion);
    return insertion;
  }

  /**
   * @param {Node} node
   * @param {AsyncFunction | undefined} within The enclosing function, if it is async.
   * @returns {void}
   */
  visit(node, within) {
    if ("params" in node) return this.visitFunction(node);
    if (node.type === "NewExpression" && node.callee.type === "Identifier" && node.callee.name === "Promise") {
      // The arguments are not checked, so `new Promise` without them is left alone.
      if (node.arguments.length > 0) return this.surround(node, ` ${HOOKS}.created(`, ")", () => this.visitChildren(node, within));
    }
    if (within === undefined) return this.visitChildren(node, within);
    if (node.type === "AwaitExpression") {
      within.awaits++;
      return this.surround(node, ` ${HOOKS}.resume(${FRAME}=${CURRENT},`, ")", () => this.visitChildren(node, within));
    }
    if (node.type === "ReturnStatement" && node.argument) return this.visitResult(node.argument, within);
    if (node.type === "TryStatement") return this.visitTry(node, within);
    /** @type {Node} */
    let loop = node;
    while (loop.type === "LabeledStatement") loop = loop.body;
    if (loop.type === "ForOfStatement" && loop.await) return this.visitLoop(node, loop, within);
    this.visitChildren(node, within);
  }

  /**
   * @param {Node} node
   * @param {AsyncFunction | undefined} within
   */
  visitChildren(node, within) {
    for (const value of Object.values(node)) {
      if (Array.isArray(value)) for (const child of value) child && this.visit(child, within);
      else if (typeof value?.type === "string") this.visit(value, within);
    }
  }

  /**
   * @param {Node} node
   * @param {string} before
   * @param {string} after
   * @param {() => void} visitContent
   */
  surround(node, before, after, visitContent) {
    this.insert(node.start, before);
    visitContent();
    this.insert(node.end, after);
  }

  /**
   * @param {import("acorn").Function} node
   * @returns {void}
   */
  visitFunction({ async, params, body }) {
    for (const parameter of params) this.visit(parameter, undefined);
    if (!async) return this.visit(body, undefined);
    const within = { awaits: 0 };
    if (body.type !== "BlockStatement") return this.surround(body, `{${ENTER}return `, `${LEAVE}}`, () => this.visitResult(body, within));
    this.insert(body.start + 1, ENTER);
    this.visitChildren(body, within);
    this.insert(body.end - 1, LEAVE);
  }

  /**
   * @param {Node} value
   * @param {AsyncFunction} within
   */
  visitResult(value, within) {
    if (NOT_PROMISES.test(value.type)) this.visit(value, within);
    else this.surround(value, ` ${HOOKS}.returned((`, "))", () => this.visit(value, within));
  }

  /**
   * @param {import("acorn").TryStatement} node
   * @param {AsyncFunction} within
   */
  visitTry({ block, handler, finalizer }, within) {
    for (const part of [block, finalizer && handler?.body]) {
      if (!part) continue;
      const [before, opening] = [within.awaits, this.insert(part.start, "")];
      if (part !== block && handler?.param) this.visit(handler.param, within);
      this.visit(part, within);
      if (within.awaits === before) continue;
      opening.text = "{try";
      this.insert(part.end, `catch(${ERROR}){throw ${HOOKS}.caught(${FRAME},${ERROR})}}`);
    }
    const last = finalizer ?? handler;
    if (last) this.visit(last, within);
  }

  /**
   * @param {Node} statement The loop with its labels.
   * @param {import("acorn").ForOfStatement} loop
   * @param {AsyncFunction} within
   */
  visitLoop(statement, { left, right, body }, within) {
    within.awaits++;
    this.surround(statement, ` try{${FRAME}=${CURRENT};`, `}finally{${RESUME}}`, () => {
      this.visit(left, within);
      this.visit(right, within);
      this.surround(body, `{${RESUME}`, "}", () => this.visit(body, within));
    });
  }
}

/**
 * Returns the instrumented script, and a function that maps a zero-based position to its new column.
 *
 * @param {string} script
 */
export function instrument(script) {
  const instrumenter = new Instrumenter();
  instrumenter.visit(parse(script, { ecmaVersion: "latest", sourceType: "module", preserveParens: true }), undefined);
  /** @type {Map<number, Insertion[]>} The insertions of each line, positioned by column. */
  const lines = new Map();
  const parts = [];
  let [copied, line, lineStart, lineEnd] = [0, 0, 0, script.indexOf("\n")];
  for (const { at, text } of instrumenter.insertions.sort((one, other) => one.at - other.at)) {
    while (lineEnd !== -1 && lineEnd < at) [line, lineStart, lineEnd] = [line + 1, lineEnd + 1, script.indexOf("\n", lineEnd + 1)];
    const inLine = lines.get(line) ?? [];
    inLine.push({ at: at - lineStart, text });
    lines.set(line, inLine);
    parts.push(script.slice(copied, at), text);
    copied = at;
  }
  /** @type {(line: number, column: number) => number} */
  const columnOf = (line, column) => (lines.get(line) ?? []).reduce((moved, { at, text }) => (at < column ? moved + text.length : moved), column);
  return { script: parts.join("") + script.slice(copied), columnOf };
}
