// Reads the custom sections of built components.

import { readFileSync } from "node:fs";

const HEADER_BYTES = 8;
const CUSTOM_SECTION = 0;

/**
 * Returns the content of `shardloom-migrations`, if the component has that section.
 *
 * @param {string} path
 * @returns {{ name: string, script: string }[] | undefined}
 */
export function migrationsIn(path) {
  const bytes = readFileSync(path);
  let offset = HEADER_BYTES;
  /** @returns {number} */
  function leb128() {
    const byte = bytes.readUint8(offset++);
    return byte < 0x80 ? byte : (byte & 0x7f) + 0x80 * leb128();
  }
  while (offset < bytes.length) {
    const [kind, size] = [leb128(), leb128()];
    const end = offset + size;
    if (kind === CUSTOM_SECTION) {
      const nameEnd = leb128() + offset;
      if (bytes.toString("utf8", offset, nameEnd) === "shardloom-migrations") return JSON.parse(bytes.toString("utf8", nameEnd, end));
    }
    offset = end;
  }
  return undefined;
}
