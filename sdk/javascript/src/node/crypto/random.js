// The random values of `node:crypto`.

import { toBuffer } from "../binary.js";
import { Buffer } from "../buffer.js";
import { withCallback, withOptionalCallback } from "../callbacks.js";
import { withCode } from "../errors.js";

/** Web Crypto's limit on one call of `getRandomValues`. */
const FILL_BYTES_MAX = 65_536;
/** Node.js's limit on the size of the range of `randomInt`. */
const RANGE_MAX = 2 ** 48;

/** @param {Parameters<typeof crypto.getRandomValues>[0]} array */
export const getRandomValues = (array) => crypto.getRandomValues(array);
export const randomUUID = () => crypto.randomUUID();

/**
 * @template {ArrayBufferView | ArrayBuffer} T
 * @param {T} target
 * @param {number} [offset] in elements
 * @param {number} [size] in elements
 */
export function randomFillSync(target, offset = 0, size) {
  const width = "BYTES_PER_ELEMENT" in target ? Number(target.BYTES_PER_ELEMENT) : 1;
  const bytes = toBuffer(target);
  const [start, end] = [offset * width, size === undefined ? bytes.length : (offset + size) * width];
  if (!(start >= 0 && start <= end && end <= bytes.length)) {
    throw withCode("ERR_OUT_OF_RANGE", new RangeError("offset and size must lie within the buffer"));
  }
  for (let at = start; at < end; at += FILL_BYTES_MAX) {
    getRandomValues(/** @type {Buffer<ArrayBuffer>} */ (bytes.subarray(at, Math.min(end, at + FILL_BYTES_MAX))));
  }
  return target;
}

/** @param {number} size */
const randomBytesSync = (size) => randomFillSync(Buffer.alloc(size));

/** @type {(first: number, second?: number) => number} */
function randomIntSync(first, second) {
  const [min, max] = second === undefined ? [0, first] : [first, second];
  const range = max - min;
  if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max) || range <= 0 || range >= RANGE_MAX) {
    throw withCode("ERR_OUT_OF_RANGE", new RangeError("min and max must be safe integers, and max - min must be from 1 to 2 ** 48 - 1"));
  }
  // Values from the incomplete last interval would favor small results.
  for (;;) {
    const value = randomBytesSync(6).readUIntBE(0, 6);
    if (value < RANGE_MAX - (RANGE_MAX % range)) return min + (value % range);
  }
}

export const randomFill = /* @__PURE__ */ withCallback(randomFillSync);
export const randomBytes = /* @__PURE__ */ withOptionalCallback(randomBytesSync);
export const randomInt = /* @__PURE__ */ withOptionalCallback(randomIntSync);
