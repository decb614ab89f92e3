// `node:stream`: Node.js's own code from `readable-stream`, plus the web stream adapters that it omits.

/// <reference path="./polyfills.d.ts" />

import Stream from "readable-stream/lib/stream.js";

const { Duplex, Readable, Writable, finished } = Stream;

/**
 * @param {ReadableStream} stream
 * @param {Stream.ReadableOptions} [options]
 */
function readableFromWeb(stream, options) {
  const reader = stream.getReader();
  return new Readable({
    ...options,
    read() {
      reader.read().then(({ done, value }) => this.push(done ? null : value), (error) => this.destroy(error));
    },
    destroy(error, callback) {
      const done = () => callback(error);
      reader.cancel(error).then(done, done);
    },
  });
}

/** @param {Stream.Readable} stream */
function readableToWeb(stream) {
  const chunks = stream[Symbol.asyncIterator]();
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value instanceof Uint8Array && !stream.readableObjectMode ? new Uint8Array(value) : value);
    },
    cancel: (reason) => void stream.destroy(reason),
  });
}

/**
 * @param {WritableStream} stream
 * @param {Stream.WritableOptions} [options]
 */
function writableFromWeb(stream, options) {
  const writer = stream.getWriter();
  return new Writable({
    ...options,
    write: (chunk, _, callback) => void writer.write(chunk).then(() => callback(), callback),
    final: (callback) => void writer.close().then(() => callback(), callback),
    destroy(error, callback) {
      const done = () => callback(error);
      writer.abort(error).then(done, done);
    },
  });
}

/** @param {Stream.Writable} stream */
function writableToWeb(stream) {
  return new WritableStream({
    start: (controller) => void finished(stream, { readable: false }, (error) => error && controller.error(error)),
    write: (chunk) => new Promise((resolve, reject) => stream.write(chunk, (error) => (error ? reject(error) : resolve()))),
    close: () => Stream.promises.finished(stream.end(), { readable: false }),
    abort: (reason) => void stream.destroy(reason),
  });
}

Object.assign(Readable, { fromWeb: readableFromWeb, toWeb: readableToWeb });
Object.assign(Writable, { fromWeb: writableFromWeb, toWeb: writableToWeb });
Object.assign(Duplex, {
  /** @param {{ readable: ReadableStream, writable: WritableStream }} pair */
  // @ts-expect-error `@types/node` omits the pair of Node.js streams that `Duplex.from` accepts.
  fromWeb: ({ readable, writable }) => Duplex.from({ readable: readableFromWeb(readable), writable: writableFromWeb(writable) }),
  /** @param {Stream.Duplex} stream */
  toWeb: (stream) => ({ readable: readableToWeb(stream), writable: writableToWeb(stream) }),
});

export default Stream;
