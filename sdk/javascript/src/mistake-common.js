// `mistake.js` for components that import what most hosts have.

import { exit } from "wasi:cli/exit@0.2.0";
import { getStderr } from "wasi:cli/stderr@0.2.0";

import { encode } from "#engine";

import { described } from "./described.js";

/** Bytes that the interface takes at once. */
const WRITE_BYTES_MAX = 4096;

function writeLine(line) {
  const text = encode(`${line}\n`);
  const stderr = getStderr();
  for (let at = 0; at < text.length; at += WRITE_BYTES_MAX) {
    stderr.blockingWriteAndFlush(text.subarray(at, at + WRITE_BYTES_MAX));
  }
  stderr[Symbol.dispose]();
}

/** Logs an error that does not end the call. */
export function report(kind, error) {
  writeLine(`${kind}: ${described(error)}`);
}

/** Tells stderr, and ends the component. */
export function endBy(error) {
  writeLine(described(error));
  exit({ tag: "err" });
}
