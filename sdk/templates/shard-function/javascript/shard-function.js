// Keeps all keys of a tenant on one shard. The tenant is the text before the first `:` or `/`.

/**
 * @param {string} key
 * @param {number} shardCount
 */
export function shardOf(key, shardCount) {
  const [tenant = ""] = key.split(/[:/]/, 1);
  return fnv1a(tenant) % shardCount;
}

/**
 * The 32-bit FNV-1a hash of the UTF-8 bytes of a text.
 *
 * @param {string} text
 */
function fnv1a(text) {
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  return hash >>> 0;
}
