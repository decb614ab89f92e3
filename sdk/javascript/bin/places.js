// What `src/stack.js` is told: which part of a bundle is of which line of which file.

import { join, relative, resolve, sep } from "node:path";

import { decode } from "@jridgewell/sourcemap-codec";

import { isInterface } from "./interfaces.js";
import { POLYFILLS } from "./polyfills.js";

/** The namespace of the modules that the build generates. */
export const GENERATED = "shardloom-generated";

/**
 * Encodes the ranges and files of a source map whose sources are named from `directory`. What the SDK is made of is null. Lines and
 * columns begin with 1, as QuickJS counts them.
 */
export function placesOf(map, directory, sdk) {
  const own = ["src", "node_modules"].map((part) => join(sdk, part, sep));
  const files = map.sources.map((source) => {
    const path = resolve(directory, source);
    // In a project, npm installs the SDK's packages beside it.
    const isSdk = own.some((part) => path.startsWith(part)) || POLYFILLS.test(path);
    return isInterface(source) || source.startsWith(`${GENERATED}:`) || isSdk ? null : relative(directory, path).replaceAll(sep, "/");
  });
  const ranges = [];
  let last = "";
  for (const [line, segments] of decode(map.mappings).entries()) {
    for (const [column, file, itsLine] of segments) {
      if (file === undefined) continue;
      const place = files[file] === null ? "hidden" : `${file}:${itsLine}`;
      if (place === last) continue;
      last = place;
      ranges.push(line + 1, column + 1, file, itsLine + 1);
    }
  }
  const table = Uint32Array.from([ranges.length].concat(ranges));
  return Buffer.concat([new Uint8Array(table.buffer), Buffer.from(JSON.stringify(files))]);
}
