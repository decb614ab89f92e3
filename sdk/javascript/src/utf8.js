// Text and bytes. QuickJS has no TextEncoder and no TextDecoder.

/** Bytes that go into one call of String.fromCharCode: more could overflow the guest's stack. */
const CHUNK = 4096;
/** QuickJS converts between strings and bytes natively only through Base64. Node.js 20, which runs tests, cannot. */
const HAS_BASE64 = "fromBase64" in Uint8Array;
/** The length from which a native conversion is faster than one interpreted loop. */
const NATIVE_LENGTH_MIN = 24;
/** Code units per native conversion. Their UTF-8 fits into the 64 KiB that the host accepts. */
const SLICE_LENGTH = 20_000;

/** The host's conversions, if the component imports them. */
let codec;

export function useCodec(hostCodec) {
  codec = hostCodec;
}

const encodeSlice = (text) => codec?.encodeSlice(text) ?? Uint8Array.fromBase64(btoa(unescape(encodeURIComponent(text.toWellFormed()))));

/**
 * Encodes text as UTF-8; a lone surrogate becomes U+FFFD.
 *
 * @param {string} text
 */
export function encode(text) {
  if (HAS_BASE64 && text.length >= NATIVE_LENGTH_MIN) return encodeNatively(text);
  // What is ASCII, as most keys are, has as many bytes as characters.
  const ascii = new Uint8Array(text.length);
  let at = 0;
  for (; at < text.length; at++) {
    const unit = text.charCodeAt(at);
    if (unit > 0x7f) break;
    ascii[at] = unit;
  }
  return at === text.length ? ascii : encodeFrom(text, at, ascii);
}

/** @returns {Uint8Array<ArrayBuffer>} */
function encodeNatively(text) {
  if (text.length <= SLICE_LENGTH) return encodeSlice(text);
  const parts = [];
  let length = 0;
  for (let start = 0, end; start < text.length; start = end) {
    end = start + SLICE_LENGTH;
    // A surrogate pair stays in one slice.
    if (text.codePointAt(end - 1) > 0xffff) end++;
    const part = encodeSlice(text.slice(start, end));
    parts.push(part);
    length += part.length;
  }
  if (parts.length === 1) return parts[0];
  const bytes = new Uint8Array(length);
  for (const part of parts.reverse()) bytes.set(part, (length -= part.length));
  return bytes;
}

function encodeFrom(text, start, ascii) {
  const bytes = new Uint8Array(start + (text.length - start) * 3);
  bytes.set(ascii.subarray(0, start));
  let length = start;
  for (let at = start; at < text.length; at++) {
    let point = text.codePointAt(at);
    if (point > 0xffff) at++;
    if (point >= 0xd800 && point <= 0xdfff) point = 0xfffd;
    if (point < 0x80) {
      bytes[length++] = point;
    } else if (point < 0x800) {
      bytes[length++] = 0xc0 | (point >> 6);
      bytes[length++] = 0x80 | (point & 0x3f);
    } else {
      if (point < 0x10000) {
        bytes[length++] = 0xe0 | (point >> 12);
      } else {
        bytes[length++] = 0xf0 | (point >> 18);
        bytes[length++] = 0x80 | ((point >> 12) & 0x3f);
      }
      bytes[length++] = 0x80 | ((point >> 6) & 0x3f);
      bytes[length++] = 0x80 | (point & 0x3f);
    }
  }
  return bytes.slice(0, length);
}

/**
 * Decodes UTF-8; returns undefined where the bytes are none.
 *
 * @param {Uint8Array} bytes
 */
export function decode(bytes) {
  if (codec !== undefined) return codec.decode(bytes);
  // The engine's own functions do it: a loop over the bytes takes many times as long.
  const parts = [];
  for (let at = 0; at < bytes.length; at += CHUNK) {
    const part = bytes.slice(at, at + CHUNK);
    parts.push(part.toBase64 ? atob(part.toBase64()) : String.fromCharCode.apply(null, part));
  }
  const latin1 = parts.join("");
  if (!/[\x80-\xff]/.test(latin1)) return latin1;
  try {
    return decodeURIComponent(escape(latin1));
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}
