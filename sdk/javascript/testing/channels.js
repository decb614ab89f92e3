// The streams and futures of the component model in memory, as `createChannel` of the engine presents them.

/// <reference lib="esnext.disposable" />

/**
 * An unbounded queue. Writes complete at once.
 *
 * @template T
 */
class Channel {
  /** @type {T[]} */
  #values = [];
  #isWriterDropped = false;
  #isReaderDropped = false;
  #wake = () => {};

  /** @returns {Promise<T | null>} */
  async #next() {
    while (this.#values.length === 0 && !this.#isWriterDropped && !this.#isReaderDropped) {
      await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    }
    return this.#isReaderDropped ? null : (this.#values.shift() ?? null);
  }

  #dropReader() {
    this.#isReaderDropped = true;
    this.#wake();
  }

  reader = { read: () => this.#next(), [Symbol.dispose]: () => this.#dropReader() };

  writer = {
    /** @param {T} value */
    write: async (value) => {
      if (this.#isReaderDropped) return 0;
      this.#values.push(value instanceof Uint8Array ? /** @type {T} */ (Uint8Array.from(value)) : value);
      this.#wake();
      return value instanceof Uint8Array ? value.length : 1;
    },
    [Symbol.dispose]: () => {
      this.#isWriterDropped = true;
      this.#wake();
    },
  };
}

export function createChannel() {
  const { reader, writer } = new Channel();
  return [reader, writer];
}

/**
 * Returns the result of `consumeBody` for a body that arrives in chunks.
 *
 * @param {Iterable<Uint8Array> | AsyncIterable<Uint8Array>} chunks
 * @param {string} [error] The error code with which the body breaks off after them.
 */
export function bodyOf(chunks, error) {
  const [stream, trailers] = [new Channel(), new Channel()];
  async function write() {
    for await (const chunk of chunks) await stream.writer.write(chunk);
    stream.writer[Symbol.dispose]();
    await trailers.writer.write(error ? { tag: "err", val: { tag: error } } : { tag: "ok", val: null });
  }
  write();
  return [stream.reader, trailers.reader];
}
