// Streams text in ephemeral events or frames, and repeats it for late clients. `stream.d.ts` documents it.

import { crypto } from "./web/crypto.js";
import { setTimeout } from "./web/timeouts.js";

/** UTF-16 code units per part. One part is repeated each second, which bounds the added traffic. */
const PART_LENGTH_MAX = 16 * 1024;
const REPEAT_MS = 1000;

export class TextStream {
  #attempt = crypto.randomUUID();
  #text = "";
  #send;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #repetition;

  /** @param {(part: { attempt: string, offset: number, text: string }) => void} send */
  constructor(send) {
    if (typeof send !== "function") throw new TypeError('a TextStream needs a function that sends a part, such as (part) => this.hint("answer", part)');
    this.#send = send;
    this.#repeat();
  }

  get text() {
    return this.#text;
  }

  /** @param {string} text */
  write(text) {
    if (typeof text !== "string") throw new TypeError(`a TextStream takes strings, got ${typeof text}`);
    const offset = this.#text.length;
    this.#text += text;
    if (text !== "") this.#sendFrom(offset, text);
  }

  close() {
    this.#repetition?.close();
    return this.#text;
  }

  /**
   * @param {number} offset
   * @param {string} text
   */
  #sendFrom(offset, text) {
    for (let start = 0; start === 0 || start < text.length; start += PART_LENGTH_MAX) {
      this.#send({ attempt: this.#attempt, offset: offset + start, text: text.slice(start, start + PART_LENGTH_MAX) });
    }
  }

  #repeat() {
    this.#sendFrom(0, this.#text);
    const delay = REPEAT_MS * Math.max(Math.ceil(this.#text.length / PART_LENGTH_MAX), 1);
    this.#repetition = Object.assign(setTimeout(() => this.#repeat(), delay), { isDeadline: true });
  }
}
