// Server-sent events over `fetch`: one connection of a feed, and the events in its bytes.

/** The most that is held of one event. The state is a reply, which has at most 64 MiB. */
const EVENT_BYTES_MAX = 65 << 20;
/** What can be sent back as `last-event-id`. */
export const ID = /^[ -~]*$/;
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });
const [LF, CR, SPACE, COLON] = [10, 13, 32, 58];

/** What has come is nothing that a node sends. */
export class NoFeed extends Error {}

/** One request of a feed. It breaks when the feed is stopped, or after a silence. */
export class Connection {
  #abort = new AbortController();
  #stopped;
  #silence;
  #reader;

  constructor(stopped, silence) {
    this.#stopped = stopped;
    this.#silence = silence;
    stopped.addEventListener("abort", this.close);
  }

  async open(url, headers, credentials = "same-origin") {
    const { signal } = this.#abort;
    const options = { headers, credentials, signal, redirect: "manual", cache: "no-store" };
    const response = await this.#hear(fetch(url, options));
    this.#reader = response.body?.getReader();
    return response;
  }

  /** The next bytes; undefined at the end. */
  async read() {
    return (await this.#hear(this.#reader?.read()))?.value;
  }

  /** The body, as far as it comes, and little more than so many bytes. */
  async rest(bytesMax) {
    const body = new Bytes();
    while (body.length < bytesMax) {
      const bytes = await this.read().catch(() => undefined);
      if (!bytes) break;
      body.add(bytes);
    }
    return body.take();
  }

  close = () => {
    this.#stopped.removeEventListener("abort", this.close);
    this.#abort.abort();
  };

  /** Only the time of waiting counts as silence, not the time that the feed's reader takes. */
  async #hear(promise) {
    const timer = setTimeout(() => this.#abort.abort(new Error(`no data received for ${this.#silence} ms`)), this.#silence);
    try {
      return await promise;
    } finally {
      clearTimeout(timer);
    }
  }
}

/** Reads the server-sent events of one connection, however their bytes are split. */
export class Parser {
  /** The milliseconds that the node wants to be left alone, unless the feed has gone on since it said so. */
  retry = 0;
  /** The last comment, unless the feed has gone on since: why the node ends it. */
  comment = "";
  hasTold = false;
  #line = new Bytes();
  #afterCr = false;
  #data = new Bytes();
  #fields = {};

  /** Yields `{ id, update }` for each block that these bytes complete. One of the two may be undefined. */
  *read(bytes) {
    let start = 0;
    for (let at = 0; at < bytes.length; at++) {
      const byte = bytes[at];
      if (byte === LF && this.#afterCr) {
        start = at + 1;
      } else if (byte === LF || byte === CR) {
        this.#hold(bytes.subarray(start, at));
        start = at + 1;
        if (this.#line.length > 0) this.#field(this.#line.take());
        else yield* this.#block();
      }
      this.#afterCr = byte === CR;
    }
    this.#hold(bytes.subarray(start));
  }

  #hold(bytes) {
    if (this.#data.length + this.#line.length + bytes.length > EVENT_BYTES_MAX) throw new NoFeed("an event is too large");
    this.#line.add(bytes);
  }

  #field(line) {
    const colon = line.includes(COLON) ? line.indexOf(COLON) : line.length;
    const name = DECODER.decode(line.subarray(0, colon));
    const value = line.subarray(colon + (line[colon + 1] === SPACE ? 2 : 1));
    if (name === "data") {
      this.#data.add(value);
      this.#data.add([LF]);
      return;
    }
    const text = DECODER.decode(value);
    if (name === "id" && !ID.test(text)) throw new NoFeed("an event has an invalid ID");
    if (name === "id" || name === "event" || name === "encoding") this.#fields[name] = text;
    if (name === "retry" && /^[0-9]+$/.test(text)) this.retry = Number(text);
    if (name === "") this.comment = text;
  }

  *#block() {
    const { id, event, encoding } = this.#fields;
    this.#fields = {};
    const hasUpdate = event !== undefined || this.#data.length > 0;
    if (!hasUpdate && id === undefined) return;
    // The `retry` that a working feed begins with is for `EventSource`, whose own pause is seconds.
    Object.assign(this, { retry: 0, comment: "", hasTold: true });
    const text = DECODER.decode(this.#data.take().subarray(0, -1));
    const data = encoding === "base64" ? decodeBase64(text) : text;
    const kind = event === "state" ? "state" : id === undefined ? "hint" : "event";
    yield { id, update: hasUpdate ? { kind, topic: event || "message", data, id } : undefined };
  }
}

function decodeBase64(text) {
  let binary;
  try {
    binary = atob(text);
  } catch {
    throw new NoFeed("a binary event is not valid Base64");
  }
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** Bytes that come in parts. */
class Bytes {
  length = 0;
  #room = new Uint8Array(0);

  add(bytes) {
    if (this.length + bytes.length > this.#room.length) {
      const room = new Uint8Array(Math.max(this.length + bytes.length, 2 * this.length));
      room.set(this.#room.subarray(0, this.length));
      this.#room = room;
    }
    this.#room.set(bytes, this.length);
    this.length += bytes.length;
  }

  /** Gives all away. */
  take() {
    const all = this.#room.subarray(0, this.length);
    this.#room = new Uint8Array(0);
    this.length = 0;
    return all;
  }
}
