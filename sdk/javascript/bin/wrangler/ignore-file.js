// Matches paths against `.assetsignore`. It has the syntax of `.gitignore`, and Wrangler ignores case.

/// <reference types="node" />

import { existsSync } from "node:fs";

import { readTextFile } from "../text-files.js";

/** Any directories, all contents, a run of stars, a set of characters, or a character that may be escaped. */
const TOKEN = /(?<=^|\/)\*\*\/|(?<=^|\/)(\*\*$)|\*+|\[[!^]?\]?(?:\\.|[^\]])*\]|\\?./g;

/** @type {(token: string, contents: string | undefined) => string} */
function translate(token, contents) {
  if (token === "**/") return "(?:.*/)?";
  if (contents !== undefined) return ".+";
  if (token.startsWith("*")) return "[^/]*";
  if (token === "?") return "[^/]";
  if (token.startsWith("[") && token.length > 1) return `(?!/)${token.replace(/^\[!/, "[^").replace(/^(\[\^?)\]/, "$1\\]")}`;
  return token.slice(-1).replace(/[.*+?^${}()|[\]\\]/, "\\$&");
}

/** @param {string} line */
function parseRule(line) {
  const [, negation, pattern = "", slash] = /^(!?)(.*?)(\/?)$/.exec(line) ?? [];
  const start = pattern.includes("/") ? "^" : "(?:^|/)";
  const expression = new RegExp(`${start}${pattern.replace(/^\//, "").replace(TOKEN, translate)}$`, "is");
  return { expression, isNegated: negation === "!", needsDirectory: slash === "/" };
}

/**
 * Returns a test for a path relative to the file's directory. The caller must skip the contents of an
 * ignored directory.
 *
 * @param {string} file
 * @returns {(path: string, isDirectory: boolean) => boolean}
 */
export function readIgnoreFile(file) {
  const lines = existsSync(file) ? readTextFile(file).split(/\r\n?|\n/) : [];
  const patterns = lines.map((line) => line.replace(/(?<!\\)\s+$/, "")).filter((line) => line !== "" && !line.startsWith("#"));
  // The last rule that matches decides.
  const rules = patterns.reverse().map((pattern) => {
    try {
      return parseRule(pattern);
    } catch (cause) {
      throw new Error(`${file}: ${pattern} is not a valid pattern`, { cause });
    }
  });
  return (path, isDirectory) => rules.find(({ expression, needsDirectory }) => (isDirectory || !needsDirectory) && expression.test(path))?.isNegated === false;
}
