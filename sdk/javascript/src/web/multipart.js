// The encoding `multipart/form-data` (RFC 7578). A library would add 25 KB to a bundle, and its search for boundaries is
// slower in this engine than the native `indexOf`.

import { decode, encode } from "#engine";

import { concatenated } from "../chunks.js";
import { bytesOfBlob, fileOfPart } from "./blob.js";
import { decodeLossy } from "./decode-text.js";
import { workerd } from "./dialect.js";
import { entriesOf, formOfEntries } from "./form.js";

/** @import { Entry, FormData } from "./form.js" */

const CRLF = /* @__PURE__ */ encode("\r\n");
const BLANK_LINE = /* @__PURE__ */ encode("\r\n\r\n");
const DASH = 0x2d;
/** The largest body in bytes that is split as text. That is faster for many small parts, but needs more memory. */
const TEXT_BYTES_MAX = 1024 * 1024;
/** The head of a text field as browsers write it, up to the name. It starts with the line break of the boundary. */
const FIELD_HEAD = '\r\nContent-Disposition: form-data; name="';
const PARAMETER = /;\s*([^\s=;]+)\s*=\s*(?:"([^"]*)"|([^\s;]*))/g;
/** A parameter in which a backslash escapes the next character. It must directly follow the previous match. */
const ESCAPED_PARAMETER = /\s*;\s*([^\s=;]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s;"]*))/gy;

/** @param {string} text */
const withCrlf = (text) => (workerd ? text : text.replace(/\r\n?|\n/g, "\r\n"));

/** @param {string} name */
const escaped = (name) => name.replace(/["\r\n]/g, encodeURIComponent);

const randomDigits = () => Math.floor(Math.random() * 2 ** 32).toString(16).padStart(8, "0");

/**
 * Returns the encoded form and its content type.
 *
 * @param {FormData} form
 */
export function encodeMultipart(form) {
  const boundary = randomDigits() + randomDigits() + randomDigits() + randomDigits();
  const parts = entriesOf(form).flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name="${escaped(withCrlf(name))}"`;
    if (typeof value === "string") return [encode(`${head}\r\n\r\n${withCrlf(value)}\r\n`)];
    const type = value.type || "application/octet-stream";
    return [encode(`${head}; filename="${escaped(value.name)}"\r\nContent-Type: ${type}\r\n\r\n`), bytesOfBlob(value), CRLF];
  });
  return { content: concatenated([...parts, encode(`--${boundary}--${workerd ? "" : "\r\n"}`)]), type: `multipart/form-data; boundary=${boundary}` };
}

/**
 * @param {Uint8Array} body
 * @param {string} contentType
 */
export function decodeMultipart(body, contentType) {
  const boundary = parametersOf(contentType).get("boundary");
  if (!boundary) throw malformed("the content type has no boundary");
  // The first piece is the preamble. A delimiter at the very start has no line break.
  const delimiter = `\r\n--${boundary}`;
  const text = body.length <= TEXT_BYTES_MAX ? decode(body) : undefined;
  const pieces = text === undefined ? split(body, encode(delimiter)) : `\r\n${text}`.split(delimiter);
  /** @type {Entry[]} */
  const entries = [];
  for (let index = 1, piece; (piece = pieces[index]) !== undefined; index++) {
    const isClosing = typeof piece === "string" ? piece.startsWith("--") : piece[0] === DASH && piece[1] === DASH;
    if (isClosing) return formOfEntries(entries);
    if (index + 1 < pieces.length) entries.push(parsePart(piece));
  }
  throw malformed("the closing boundary is missing");
}

/** @param {string | Uint8Array} part Everything between two delimiters. */
function parsePart(part) {
  const headEnd = typeof part === "string" ? part.indexOf("\r\n\r\n") : find(part, BLANK_LINE, 0);
  if (headEnd < 0) throw malformed("a part has no blank line after its headers");
  if (typeof part === "string") return entryOf(part.slice(0, headEnd), part.slice(headEnd + "\r\n\r\n".length));
  return entryOf(decodeLossy(part.subarray(0, headEnd)), part.subarray(headEnd + BLANK_LINE.length));
}

/** @param {string | Uint8Array} content */
const textOf = (content) => (typeof content === "string" ? content : decodeLossy(content));

/**
 * @param {string} head
 * @param {string | Uint8Array} content
 * @returns {Entry}
 */
function entryOf(head, content) {
  const field = head.slice(FIELD_HEAD.length, -1);
  if (head === `${FIELD_HEAD}${field}"` && !/["%\\\r\n]/.test(field)) return [field, textOf(content)];
  if (!/^[ \t]*(?:\r\n|$)/.test(head)) throw malformed("a boundary is followed by other text");
  const parameters = parametersOf(/^content-disposition:[ \t]*form-data(.*)/im.exec(head)?.[1] ?? "");
  const [name, filename] = ["name", "filename"].map((key) => nameOf(parameters, key));
  if (name === undefined) throw malformed("a part has no name");
  const type = /^content-type:(.*)/im.exec(head)?.[1]?.trim() ?? (workerd ? "" : "text/plain");
  return [name, filename === undefined ? textOf(content) : fileOfPart(content, filename, type)];
}

/**
 * Returns a parameter that is a name. Its extended form (RFC 8187) counts only without the plain one, which workerd uses.
 *
 * @param {Map<string, string | undefined>} parameters
 * @param {string} key
 */
function nameOf(parameters, key) {
  const extended = parameters.get(`${key}*`);
  if (extended === undefined || parameters.has(key)) return parameters.get(key)?.replace(/%(0A|0D|22)/gi, decodeURIComponent);
  const [, charset, encoded] = /^(utf-8|iso-8859-1)'[^']*'(.*)/i.exec(extended) ?? [];
  if (encoded === undefined) throw malformed(`${key}* is neither UTF-8 nor ISO-8859-1`);
  return encoded.replace(/(?:%[\da-f]{2})+/gi, (escapes) => {
    const bytes = Uint8Array.from(escapes.split("%").slice(1), (digits) => parseInt(digits, 16));
    return charset?.toLowerCase() === "utf-8" ? decodeLossy(bytes) : Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
  });
}

/**
 * Parses the parameters of a header. Browsers percent-encode quotes, and leave backslashes as they are. Other clients escape both
 * with a backslash. That reading wins if it covers the whole header.
 *
 * @param {string} header
 */
function parametersOf(header) {
  const matches = header.includes("\\") ? [...header.matchAll(ESCAPED_PARAMETER)] : [];
  const last = matches.at(-1);
  if (last !== undefined && /^;?$/.test(header.slice(last.index + last[0].length).trim())) {
    return new Map(matches.map(([, name = "", quoted, plain]) => [name.toLowerCase(), quoted?.replace(/\\(["\\])/g, "$1") ?? plain]));
  }
  return new Map(Array.from(header.matchAll(PARAMETER), ([, name = "", quoted, plain]) => [name.toLowerCase(), quoted ?? plain]));
}

/**
 * @param {Uint8Array} bytes
 * @param {Uint8Array} delimiter
 */
function split(bytes, delimiter) {
  const opening = delimiter.subarray(CRLF.length);
  const hasPreamble = find(bytes.subarray(0, opening.length), opening, 0) < 0;
  /** @type {Uint8Array[]} */
  const pieces = hasPreamble ? [] : [new Uint8Array()];
  let start = hasPreamble ? 0 : opening.length;
  for (let end; (end = find(bytes, delimiter, start)) >= 0; start = end + delimiter.length) pieces.push(bytes.subarray(start, end));
  pieces.push(bytes.subarray(start));
  return pieces;
}

/**
 * Returns the offset of the first occurrence of `needle` at or after `from`, or -1.
 *
 * @param {Uint8Array} bytes
 * @param {Uint8Array} needle
 * @param {number} from
 */
function find(bytes, needle, from) {
  const first = needle[0] ?? 0;
  for (let at = bytes.indexOf(first, from); at >= 0; at = bytes.indexOf(first, at + 1)) {
    let matched = 1;
    while (matched < needle.length && bytes[at + matched] === needle[matched]) matched++;
    if (matched === needle.length) return at;
  }
  return -1;
}

/** @param {string} reason */
const malformed = (reason) => new TypeError(`the body is not valid multipart/form-data: ${reason}`);
