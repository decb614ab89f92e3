// `FormData`.

import { Blob, File } from "./blob.js";
import { defineInterface, definePairIterable, expectArguments, toUsvString } from "./webidl.js";

/** @typedef {[string, string | File]} Entry */

/** @type {(form: FormData) => Entry[]} */
export let entriesOf;

export class FormData {
  /** @type {Entry[]} */
  #entries = [];

  static {
    entriesOf = (form) => form.#entries;
  }

  /** @param {undefined} [form] */
  constructor(form = undefined) {
    if (form !== undefined) throw new TypeError("FormData takes no arguments outside of a browser");
  }

  /**
   * @param {string} name
   * @param {unknown} value
   * @param {string} [filename]
   */
  append(name, value, filename = undefined) {
    expectArguments(arguments.length, 2);
    this.#entries.push(entryOf(name, value, filename));
  }

  /** @param {string} name */
  delete(name) {
    const key = toUsvString(name);
    this.#entries = this.#entries.filter(([other]) => other !== key);
  }

  /** @param {string} name */
  get(name) {
    return this.getAll(name)[0] ?? null;
  }

  /** @param {string} name */
  getAll(name) {
    const key = toUsvString(name);
    return this.#entries.filter(([other]) => other === key).map(([, value]) => value);
  }

  /** @param {string} name */
  has(name) {
    return this.getAll(name).length > 0;
  }

  /**
   * @param {string} name
   * @param {unknown} value
   * @param {string} [filename]
   */
  set(name, value, filename = undefined) {
    expectArguments(arguments.length, 2);
    const entry = entryOf(name, value, filename);
    const first = this.#entries.findIndex(([other]) => other === entry[0]);
    this.delete(name);
    this.#entries.splice(first < 0 ? this.#entries.length : first, 0, entry);
  }
}

/**
 * @param {string} name
 * @param {unknown} value
 * @param {string | undefined} filename
 * @returns {Entry}
 */
function entryOf(name, value, filename) {
  const key = toUsvString(name);
  if (!(value instanceof Blob)) {
    if (filename !== undefined) throw new TypeError("only a Blob can have a file name");
    return [key, toUsvString(value)];
  }
  if (value instanceof File && filename === undefined) return [key, value];
  const lastModified = value instanceof File ? value.lastModified : undefined;
  return [key, new File([value], filename ?? "blob", { type: value.type, lastModified })];
}

defineInterface(FormData, "FormData");
definePairIterable(FormData, "FormData", entriesOf);
