// `TextEncoder` and `TextDecoder`. Whole, valid UTF-8 needs only the engine's codec.

import { TextDecoder as FullDecoder, TextEncoder as FullEncoder } from "@exodus/bytes/encoding-lite.js";

import { decode, encode } from "#engine";

import { withoutBom } from "./decode-text.js";
import { defineInterface, toDictionary, viewOf } from "./webidl.js";

export class TextEncoder {
  get encoding() {
    return "utf-8";
  }

  encode(text = "") {
    return encode(`${text}`);
  }

  /**
   * @param {string} text
   * @param {Uint8Array} destination
   */
  encodeInto(text, destination) {
    return new FullEncoder().encodeInto(text, destination);
  }
}

export class TextDecoder {
  #fatal = false;
  #ignoreBOM = false;
  /** @type {InstanceType<typeof FullDecoder> | undefined} Set for other encodings, and from the first streamed chunk on. */
  #full;

  /**
   * @param {string} [label]
   * @param {{ fatal?: unknown, ignoreBOM?: unknown }} [options]
   */
  constructor(label = "utf-8", options = undefined) {
    if (options !== undefined) {
      const { fatal, ignoreBOM } = toDictionary(options);
      this.#fatal = Boolean(fatal);
      this.#ignoreBOM = Boolean(ignoreBOM);
    }
    if (label !== "utf-8" && label !== "utf8") this.#full = fullDecoder(label, this.#fatal, this.#ignoreBOM);
  }

  get encoding() {
    return this.#full?.encoding ?? "utf-8";
  }

  get fatal() {
    return this.#fatal;
  }

  get ignoreBOM() {
    return this.#ignoreBOM;
  }

  /**
   * @param {any} [input] An `ArrayBuffer` or a view of one.
   * @param {{ stream?: boolean }} [options]
   */
  decode(input = undefined, options = undefined) {
    if (this.#full === undefined && options === undefined) {
      const bytes = input instanceof Uint8Array ? input : viewOf(input);
      const text = bytes && (bytes.length === 0 ? "" : decode(bytes));
      if (text !== undefined) return this.#ignoreBOM ? text : withoutBom(text);
    }
    const full = this.#full ?? fullDecoder("utf-8", this.#fatal, this.#ignoreBOM);
    if (options !== undefined) this.#full = full;
    return full.decode(input, options ?? undefined);
  }
}

/** @type {(label: string, fatal: boolean, ignoreBOM: boolean) => InstanceType<typeof FullDecoder>} */
const fullDecoder = (label, fatal, ignoreBOM) => new FullDecoder(label, { fatal, ignoreBOM });

defineInterface(TextEncoder, "TextEncoder");
defineInterface(TextDecoder, "TextDecoder");
