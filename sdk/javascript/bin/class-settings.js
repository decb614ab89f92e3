// Derives the declared settings of a class, and writes them into its component.

/// <reference types="node" />

import { parse } from "acorn";

/** The global in which `tolerant` collects the errors that it skips. */
const SKIPPED = "globalThis.__shardloomSkipped";
const NEEDS_DEPLOYMENT = "decorators and settings cannot depend on configuration values. Without those, top-level code failed with";
/** Code that fails the build, and names a skipped statement's error as a likely cause. */
const RETHROW = `if (${SKIPPED}) error.message += " (${NEEDS_DEPLOYMENT} " + ${SKIPPED} + ")"; throw error`;

/**
 * Encodes an unsigned LEB128 number.
 *
 * @param {number} value
 * @returns {number[]}
 */
const leb128 = (value) => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)]);

/**
 * @param {string} name
 * @param {object} value
 */
export function customSection(name, value) {
  const content = Buffer.concat([Buffer.from([name.length]), Buffer.from(name + JSON.stringify(value))]);
  return Buffer.concat([Buffer.from([0, ...leb128(content.length)]), content]);
}

/**
 * Appends the custom sections.
 *
 * @param {Uint8Array} component
 * @param {{ settings: object, methods: string[] }} description
 */
export function withDeclarations(component, { settings, methods }) {
  return Buffer.concat([component, customSection("shardloom-methods", methods), customSection("shardloom-settings", settings)]);
}

/**
 * Makes a bundle skip the top-level statements that throw. A module that needs its deployment, for example to construct
 * an API client with a secret, can then be evaluated as far as its class. Errors in decorators still fail the build.
 *
 * @param {string} script Unminified output of esbuild, whose top-level variables are all declared with `var`.
 */
export function tolerant(script) {
  let result = "";
  let copied = 0;
  for (const statement of parse(script, { ecmaVersion: "latest", sourceType: "module" }).body) {
    const source = script.slice(statement.start, statement.end);
    const canSkip = statement.type === "VariableDeclaration" ? statement.kind === "var" : statement.type.endsWith("Statement");
    if (!canSkip) continue;
    const isEssential = /^(__decorateElement\(|__publicField\(\w+, "settings"|var [\w$]+ = handlerOf\d*\()/.test(source);
    const recover = isEssential ? RETHROW : `${SKIPPED} ??= String(error)`;
    result += `${script.slice(copied, statement.start)}try{${source}}catch(error){${recover}}`;
    copied = statement.end;
  }
  return result + script.slice(copied);
}

/**
 * Returns notes about methods that have no decorator and that no code mentions.
 *
 * @param {{ name: string, helpers: string[] }} description
 * @param {string} code
 */
export function unusedMethods({ name, helpers }, code) {
  const mentioned = new Set(code.match(/(?<=[."'`])[\p{ID_Continue}$]+/gu));
  return helpers.filter((helper) => !mentioned.has(helper)).map((helper) => `${name}.${helper} is never called: put @call, @query or @internal before it, or remove it`);
}
