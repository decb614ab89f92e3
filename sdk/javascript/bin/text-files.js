// Decodes a project's text files with the same rules as the CLI.

/// <reference types="node" />

import { isUtf8 } from "node:buffer";
import { readFileSync } from "node:fs";
import { extname } from "node:path";

import { transform } from "esbuild";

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
 * Loads a source file that is not UTF-8. Invalid bytes are an error, unless they are only in comments.
 *
 * @param {string} path
 * @returns {Promise<import("esbuild").OnLoadResult | undefined>}
 */
async function loadSource(path) {
  const bytes = readFileSync(path);
  if (isUtf8(bytes)) return undefined;
  const loader = /** @type {import("esbuild").Loader} */ (extname(path).replace(/^\.[cm]?/, ""));
  try {
    return { contents: readTextFile(path), loader };
  } catch (error) {
    const stripped = await transform(bytes.toString(), { loader, charset: "utf8", minifyWhitespace: true, legalComments: "none" }).catch(() => undefined);
    return stripped && !stripped.code.includes("\ufffd") ? undefined : { errors: [{ text: /** @type {Error} */ (error).message }] };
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
      if (type !== "text") return undefined;
      try {
        return { contents: readTextFile(path), loader: "text" };
      } catch (error) {
        return { errors: [{ text: /** @type {Error} */ (error).message }] };
      }
    });
    // A user cannot save a package's files again.
    onLoad({ filter: /\.([cm]?[jt]sx?|json)$/, namespace: "file" }, ({ path }) => (path.includes("node_modules") ? undefined : loadSource(path)));
  },
};
