// Adapts polyfills to QuickJS when they are bundled.

import { readFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

/** The packages that implement globals. They mention globals and locale methods that they do not need. */
export const POLYFILLS = /node_modules[\\/](core-js-pure|web-streams-polyfill|urlpattern-polyfill|pako|@exodus[\\/]bytes)[\\/]/;
export const POLYFILL_IMPORT = /^(core-js-pure|web-streams-polyfill|urlpattern-polyfill|pako|@exodus\/bytes)(\/|$)/;

const ENCODINGS = /@exodus[\\/]bytes[\\/]/;

/** Replaces the UTF-8 codec behind `TextEncoder` and `TextDecoder`, which is interpreted, with the SDK's. */
const UTF8_CODEC = `
import { decode, encode as encodeLossy } from "#engine";
import { decodeFast as decodeInvalid, encode as encodeStrict } from "./utf8.js";
export const decodeFast = (bytes, isLoose) => decode(bytes) ?? decodeInvalid(bytes, isLoose);
export const encode = (text, isLoose) => (isLoose ? encodeLossy(text) : encodeStrict(text, false));
`;

/**
 * The browser files of @exodus/bytes call a native `TextDecoder`. This plugin selects its code for Hermes instead,
 * which is also an interpreter without one.
 *
 * @type {import("esbuild").Plugin}
 */
export const withoutNativeEncodings = {
  name: "without-native-encodings",
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /\/(platform|utf16|utf8\.auto)\.js$/ }, ({ path, importer }) => {
      if (!ENCODINGS.test(importer)) return undefined;
      const root = importer.replace(/(@exodus[\\/]bytes).*/, "$1");
      const file = path.startsWith(".") ? join(dirname(importer), path) : join(root, path.replace("@exodus/bytes", ""));
      // The fallback directory has an unrelated `utf16.js`.
      return /fallback[\\/]utf16/.test(file) ? undefined : { path: file.replace(/js$/, "native.js"), sideEffects: false };
    });
    onLoad({ filter: /@exodus[\\/]bytes[\\/]fallback[\\/]utf8\.auto\.native\.js$/ }, () => ({ contents: UTF8_CODEC }));
    onLoad({ filter: /@exodus[\\/]bytes[\\/]fallback[\\/]platform\.native\.js$/ }, async ({ path }) => {
      const source = await readFile(path, "utf8");
      return { contents: source.replace("globalThis.HermesInternal", "true").replace("{ Buffer } = globalThis", "Buffer = undefined") };
    });
  },
};

const SOURCES = fileURLToPath(new URL("../src/", import.meta.url));

/**
 * Leaves the SDK's module `#engine` to the engine. A project or package can have its own module of that name.
 *
 * @type {import("esbuild").Plugin}
 */
export const nativeEngine = {
  name: "native-engine",
  setup({ onResolve }) {
    onResolve({ filter: /^#engine$/ }, ({ path, importer, namespace }) => {
      const isOwn = namespace !== "file" || importer.startsWith(SOURCES) || ENCODINGS.test(importer);
      return isOwn ? { path, external: true, sideEffects: false } : undefined;
    });
  },
};
