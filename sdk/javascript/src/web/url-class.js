// `URL`. Only unusual addresses reach the full parser of core-js.

/// <reference path="./polyfills.d.ts" />

import FullUrl from "core-js-pure/actual/url/index.js";

import { editPlainUrl, plainUrl, resolvePlainUrl } from "./plain-url.js";
import { URLSearchParams, replaceQuery, takeChangedQuery } from "./search-params.js";
import { defineInterface, expectArguments } from "./webidl.js";

/** @import { PlainUrl, Site } from "./plain-url.js" */
/** @typedef {PlainUrl | (Omit<PlainUrl, "site"> & Site & { site?: undefined })} Parts A plain URL, or an instance of `FullUrl`. */

const SITE_PARTS = /** @type {const} */ (["protocol", "username", "password", "host", "hostname", "port"]);

export class URL {
  /** @type {Parts} */
  #parts;
  /** @type {URLSearchParams | undefined} Its changes reach the parts only when the query is needed. */
  #searchParams;

  /**
   * @param {unknown} url
   * @param {unknown} [base]
   */
  constructor(url, base = undefined) {
    const text = `${url}`;
    this.#parts = base === undefined ? (plainUrl(text) ?? new FullUrl(text)) : resolve(text, `${base}`);
  }

  /**
   * @param {unknown} url
   * @param {unknown} [base]
   */
  static parse(url, base = undefined) {
    expectArguments(arguments.length, 1);
    const text = `${url}`;
    const baseText = base === undefined ? undefined : `${base}`;
    try {
      return new URL(text, baseText);
    } catch (error) {
      if (error instanceof TypeError) return null;
      throw error;
    }
  }

  /**
   * @param {unknown} url
   * @param {unknown} [base]
   */
  static canParse(url, base = undefined) {
    expectArguments(arguments.length, 1);
    return URL.parse(url, base) !== null;
  }

  get href() {
    return this.#currentParts().href;
  }

  set href(value) {
    this.#parts = new URL(value).#parts;
    if (this.#searchParams) replaceQuery(this.#searchParams, this.#parts.search);
  }

  get origin() {
    const parts = this.#parts;
    return (parts.site === undefined ? parts : parts.site).origin;
  }

  static {
    for (const name of SITE_PARTS) {
      Object.defineProperty(this.prototype, name, {
        configurable: true,
        /** @this {URL} */
        get() {
          const parts = this.#parts;
          return (parts.site === undefined ? parts : parts.site)[name];
        },
        /** @this {URL} */
        set(value) {
          this.#parts = edit(this.#parts, name, `${value}`);
        },
      });
    }
  }

  get pathname() {
    return this.#parts.pathname;
  }

  set pathname(value) {
    this.#parts = edit(this.#parts, "pathname", `${value}`);
  }

  get search() {
    const { search } = this.#currentParts();
    return search === "?" ? "" : search;
  }

  set search(value) {
    this.#parts = edit(this.#parts, "search", `${value}`);
    if (this.#searchParams) replaceQuery(this.#searchParams, this.#parts.search);
  }

  get searchParams() {
    return (this.#searchParams ??= new URLSearchParams(this.#parts.search));
  }

  get hash() {
    const { hash } = this.#parts;
    return hash === "#" ? "" : hash;
  }

  set hash(value) {
    this.#parts = edit(this.#parts, "hash", `${value}`);
  }

  toString() {
    return this.#currentParts().href;
  }

  toJSON() {
    return this.#currentParts().href;
  }

  #currentParts() {
    const query = this.#searchParams && takeChangedQuery(this.#searchParams);
    if (query !== undefined) this.#parts = edit(this.#parts, "search", query);
    return this.#parts;
  }
}

/** @type {(reference: string, base: string) => Parts} */
function resolve(reference, base) {
  const plainBase = plainUrl(base);
  return (plainBase && resolvePlainUrl(reference, plainBase)) ?? new FullUrl(reference, base);
}

/** @type {(parts: Parts, name: string, value: string) => Parts} */
function edit(parts, name, value) {
  const edited = parts.site && editPlainUrl(parts, name, value);
  if (edited) return edited;
  const full = parts.site ? new FullUrl(parts.href) : parts;
  Reflect.set(full, name, value);
  return full;
}

defineInterface(URL, "URL");
