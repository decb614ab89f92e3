// Random bytes from the host. `Math.random` needs only this module of the directory.

/// <reference path="../world.d.ts" />

import { getRandomBytes } from "wasi:random/random@0.3.0";

import { fillAtBuild } from "#engine";

import { expectInstance, isBuilding } from "../starting.js";

/** @param {Uint8Array} bytes */
export function fillRandom(bytes) {
  expectInstance("generates random numbers", true);
  if (isBuilding()) return fillAtBuild(bytes);
  for (let offset = 0; offset < bytes.length; ) {
    const chunk = getRandomBytes(bytes.length - offset);
    bytes.set(chunk, offset);
    offset += chunk.length;
  }
  return bytes;
}
