// The streams and futures of the component model in memory, as the global `wit` of componentize-qjs presents them.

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

  /** @returns {Promise<IteratorResult<T>>} */
  async #next() {
    while (this.#values.length === 0 && !this.#isWriterDropped && !this.#isReaderDropped) {
      await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    }
    const value = this.#isReaderDropped ? undefined : this.#values.shift();
    return value === undefined ? { done: true, value } : { done: false, value };
  }

  #dropReader() {
    this.#isReaderDropped = true;
    this.#wake();
  }

  readable = {
    next: () => this.#next(),
    return: async () => this.#dropReader(),
    read: async () => {
      const { done, value } = await this.#next();
      if (done) throw new Error("the read was cancelled");
      return value;
    },
    cancelRead: () => this.#dropReader(),
    drop: () => this.#dropReader(),
  };

  writable = {
    /** @param {T} value */
    write: async (value) => {
      if (this.#isReaderDropped) return 0;
      this.#values.push(value instanceof Uint8Array ? /** @type {T} */ (Uint8Array.from(value)) : value);
      this.#wake();
      return value instanceof Uint8Array ? value.length : 1;
    },
    cancelWrite() {},
    drop: () => {
      this.#isWriterDropped = true;
      this.#wake();
    },
  };
}

const channel = () => new Channel();

Object.assign(globalThis, { wit: { Stream: channel, Future: channel } });

/**
 * Returns the result of `consumeBody` for a body that arrives in chunks.
 *
 * @param {Iterable<Uint8Array> | AsyncIterable<Uint8Array>} chunks
 * @param {string} [error] The error code with which the body breaks off after them.
 */
export function bodyOf(chunks, error) {
  const [stream, trailers] = [channel(), channel()];
  async function write() {
    for await (const chunk of chunks) await stream.writable.write(chunk);
    stream.writable.drop();
    await trailers.writable.write(error ? { tag: "err", val: { tag: error } } : { tag: "ok", val: null });
  }
  write();
  return [stream.readable, trailers.readable];
}
