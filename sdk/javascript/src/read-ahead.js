// Receives the start of a response before the handler asks for it.

/** Bytes to read ahead. This covers the acknowledgements and errors that handlers commonly leave unread. */
const READ_AHEAD_BYTES = 64 * 1024;

/**
 * A response counts towards the instance's limit of concurrent requests until its body has ended. Reading ahead ends
 * small bodies, so a handler that checks only statuses can send any number of requests.
 *
 * @param {import("./chunks.js").ChunkSource} source
 * @param {{ throwIfAborted(): void }} signal
 * @returns {import("./chunks.js").ChunkSource}
 */
export function withReadAhead(source, signal) {
  /** @type {Promise<Uint8Array | null>[]} */
  const ahead = [];
  let hasReader = false;
  async function fill() {
    for (let bytes = 0; bytes < READ_AHEAD_BYTES && !hasReader; ) {
      const next = source.read();
      ahead.push(next);
      // The reader gets the error.
      bytes += (await next.catch(() => null))?.length ?? Infinity;
    }
  }
  fill();
  return {
    async read() {
      hasReader = true;
      signal.throwIfAborted();
      return await (ahead.shift() ?? source.read());
    },
    cancel: () => source.cancel(),
  };
}
