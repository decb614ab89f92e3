// Decodes a project's text files with the same rules as the CLI.

/// <reference types="node" />

import { readFileSync } from "node:fs";
import { TextDecoder } from "node:util";

const SOURCE = /\.([cm]?[jt]sx?|json)$/;

/**
 * Reads UTF-8, or UTF-16 with a byte order mark. Throws on anything else.
 *
 * @param {string} path
 * @returns {string}
 */
export function readTextFile(path) {
  const bytes = readFileSync(path);
  let encoding = "utf-8";
  if (bytes[0] === 0xff && bytes[1] === 0xfe) encoding = "utf-16le";
  if (bytes[0] === 0xfe && bytes[1] === 0xff) encoding = "utf-16be";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new Error(`${path} is not valid UTF-8 text; save the file as UTF-8`, { cause });
  }
}

/**
 * @param {string} path
 * @param {import("esbuild").Loader} loader
 * @returns {import("esbuild").OnLoadResult}
 */
function load(path, loader) {
  try {
    return { contents: readTextFile(path), loader };
  } catch (error) {
    return { errors: [{ text: /** @type {Error} */ (error).message }] };
  }
}

/**
 * esbuild's own loader would replace invalid bytes without a warning.
 *
 * @type {import("esbuild").Plugin}
 */
export const textFiles = {
  name: "text-files",
  setup({ onLoad }) {
    onLoad({ filter: /./, namespace: "file" }, ({ path, with: attributes }) => {
      // drizzle-kit imports its migrations without an attribute.
      const type = attributes.type ?? (/\.(sql|txt)$/.test(path) ? "text" : undefined);
      if (type === "text") return load(path, "text");
      // A user cannot save a package's files again.
      const isOwnSource = SOURCE.test(path) && type !== "bytes" && !path.includes("node_modules");
      return isOwnSource ? load(path, "default") : undefined;
    });
  },
};
