// `data:` URLs, for `fetch`.

import { Response } from "./response.js";

/** @param {string} url A serialized URL, which is ASCII. */
export function responseOfDataUrl(url) {
  const [, type, base64, data = ""] = /^data: *(.*?)(; *base64)? *,([^#]*)/i.exec(url) ?? [];
  if (type === undefined) throw new TypeError("a data URL must contain a comma");
  let text = data.replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));
  try {
    if (base64) text = atob(text);
  } catch (cause) {
    throw new TypeError("the data URL is not valid Base64", { cause });
  }
  const named = type.startsWith(";") ? `text/plain${type}` : type;
  const headers = { "content-type": named.includes("/") ? named : "text/plain;charset=US-ASCII" };
  return new Response(Uint8Array.from(text, (char) => char.charCodeAt(0)), { statusText: "OK", headers });
}
