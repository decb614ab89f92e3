// The hash of the built-in shard function. It mirrors `runtime/sharding/src/key.rs`, which never changes.

const SECRET = [0xa076_1d64_78bd_642fn, 0xe703_7ed1_a0b4_28dbn, 0x8ebc_6af0_9c88_c6e3n];
const BLOCK_BYTES = 16;
const ENCODER = new TextEncoder();

/** @param {string} key */
export function hashKey(key) {
  const bytes = ENCODER.encode(key);
  const { length } = bytes;
  const view = new DataView(bytes.buffer, bytes.byteOffset, length);
  const word = (/** @type {number} */ offset) => view.getBigUint64(offset, true);

  let seed = SECRET[0];
  for (let offset = 0; offset + BLOCK_BYTES < length; offset += BLOCK_BYTES) {
    seed = fold(word(offset) ^ SECRET[1], word(offset + 8) ^ seed);
  }

  let first = 0n;
  let last = 0n;
  if (length >= 8) {
    first = word(Math.max(0, length - BLOCK_BYTES));
    last = word(length - 8);
  } else if (length >= 4) {
    first = BigInt(view.getUint32(0, true));
    last = BigInt(view.getUint32(length - 4, true));
  } else if (length > 0) {
    first = BigInt((bytes[0] << 16) | (bytes[length >> 1] << 8) | bytes[length - 1]);
  }
  const mixed = fold(first ^ SECRET[1], last ^ seed);
  return fold(mixed ^ SECRET[2], BigInt(length) ^ SECRET[1]);
}

/**
 * @param {bigint} a
 * @param {bigint} b
 */
function fold(a, b) {
  const product = a * b;
  return BigInt.asUintN(64, product) ^ (product >> 64n);
}
