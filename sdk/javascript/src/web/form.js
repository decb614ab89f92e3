// `FormData`.

import { allValues, firstValue, removePairs, setPair } from "../header-pairs.js";
import { Blob, File } from "./blob.js";
import { defineInterface, definePairIterable, expectArguments, toUsvString } from "./webidl.js";

/** @typedef {[string, string | File]} Entry */

/** @type {(form: FormData) => Entry[]} */
export let entriesOf;

/** @type {(entries: Entry[]) => FormData} Takes ownership of entries that need no conversion. */
export let formOfEntries;

export class FormData {
  /** @type {Entry[]} */
  #entries = [];

  static {
    entriesOf = (form) => form.#entries;
    formOfEntries = (entries) => {
      const form = new FormData();
      form.#entries = entries;
      return form;
    };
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
    removePairs(this.#entries, toUsvString(name));
  }

  /** @param {string} name */
  get(name) {
    return firstValue(this.#entries, toUsvString(name)) ?? null;
  }

  /** @param {string} name */
  getAll(name) {
    return allValues(this.#entries, toUsvString(name));
  }

  /** @param {string} name */
  has(name) {
    return firstValue(this.#entries, toUsvString(name)) !== undefined;
  }

  /**
   * @param {string} name
   * @param {unknown} value
   * @param {string} [filename]
   */
  set(name, value, filename = undefined) {
    expectArguments(arguments.length, 2);
    setPair(this.#entries, entryOf(name, value, filename));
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
