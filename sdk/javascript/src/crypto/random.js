// Random bytes from the host. `Math.random` needs only this module of the directory.

/// <reference path="../world.d.ts" />

import { getRandomBytes } from "wasi:random/random@0.3.0";

import { noteAtBuild } from "../starting.js";

/** @param {Uint8Array} bytes */
export function fillRandom(bytes) {
  noteAtBuild("generates random numbers in top-level code: every instance will see the same values");
  for (let offset = 0; offset < bytes.length; ) {
    const chunk = getRandomBytes(bytes.length - offset);
    bytes.set(chunk, offset);
    offset += chunk.length;
  }
  return bytes;
}
