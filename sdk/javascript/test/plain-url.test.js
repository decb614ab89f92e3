// The fast path for URLs, against Node.js's parser.

import assert from "node:assert/strict";
import { test } from "node:test";

import { plainUrl } from "../src/web/plain-url.js";

const PARTS = [
  ["http://", "https://", "HTTP://", "http://user@"],
  ["a", "a-b.test", "A.test", "a.1", "a.0x1", "xn--a.test", "127.0.0.1", "127.0.0.01", "256.0.0.1", "1.2", "é", ""],
  ["", ":", ":80", ":443", ":080", ":7080", ":65536"],
  ["", "/", "//a", "/a.b/%zz", "/a/..", "/%2E/a", "/a\\b"],
  ["", "?", "?a=%20&b=/../", "#a"],
];

test("a plain URL has the parts that the parser gives it", () => {
  const combinations = PARTS.reduce((starts, parts) => starts.flatMap((start) => parts.map((part) => start + part)));
  const characters = Array.from({ length: 256 }, (_, code) => String.fromCharCode(code));
  const insertions = characters.flatMap((one) => [`http://a${one}b/`, `http://a/${one}`, `http://a/?${one}`]);
  const accepted = [...combinations, ...insertions].map(plainUrl).filter(Boolean);
  assert.ok(accepted.length > 200);
  for (const plain of accepted) {
    const { href, origin, protocol, host, pathname, search } = new URL(plain.href);
    assert.deepEqual(plain, { href, origin, protocol, host, pathname, search });
  }
});
