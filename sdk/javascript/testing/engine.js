// The module `#engine` in Node.js. `src/engine.d.ts` documents it.

/// <reference types="node" />

import { Buffer, isUtf8 } from "node:buffer";
import { nextTick } from "node:process";
import { TextEncoder } from "node:util";

export { createChannel } from "./channels.js";
export { randomFillSync as fillAtBuild } from "node:crypto";

const ENCODER = new TextEncoder();

/** @param {string} text */
export const encode = (text) => ENCODER.encode(text);

/** @param {Uint8Array} bytes */
export const decode = (bytes) => (isUtf8(bytes) ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString() : undefined);

/** Callers have a general path, which gives the same result. */
export const exactJson = () => undefined;

/**
 * A tick that a microtask schedules runs once no microtask is left.
 *
 * @param {() => void} callback
 */
export const onIdle = (callback) => void Promise.resolve().then(() => nextTick(callback));

/** Node.js does not expose its queue. */
export const hasJobs = () => true;

/** No build reads it. */
export function setBuildOutput() {}
