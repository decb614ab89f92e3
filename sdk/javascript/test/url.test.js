// `URL` and `URLSearchParams`, against those of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";

import { plainUrl } from "../src/web/plain-url.js";
import { Response as OwnResponse } from "../src/web/response.js";
import { URL as OwnURL, URLSearchParams as OwnParams } from "../src/web/url.js";
import { randomOf } from "./random.js";

const PARTS = ["href", "origin", "protocol", "username", "password", "host", "hostname", "port", "pathname", "search", "hash"];
const SCHEMES = ["http://", "http://", "https://", "https://", "HTTP://", "ws://", "http://user@", "https:///"];
const HOSTS = ["a", "a", "a-b.test", "a_b.test", "127.0.0.1", "127.0.0.1", "A.test", "a.1", "a.0x1", "127.0.0.01", "256.0.0.1", "[::1]", ""];
const PORTS = ["", "", "", "", ":", ":80", ":443", ":080", ":7080", ":65536"];
const PIECES = [..."///??##&&==+.aab1%'\"<>`{}|^[]\\ \t\né😀:;@~!(*\0\x7f", "..", "%2e", "%2E", "%20", "%C3%A9", "%ff", "%zz", "\ud800"];
const VALUES = {
  href: ["https://b.test/c?d=e#f", "ws://b/?a=1"],
  protocol: ["http", "https:", "https://b", "ws", ""],
  username: ["", "ada"],
  host: ["b.test", "b.test:81", "b.test:443", "B.test", "b/c", "b:", ""],
  hostname: ["b.test", "10.0.0.1", "B.test", "b/c", ""],
  port: ["", "80", "443", "81", "081", "81a", "65536"],
};

function generator(seed) {
  const { below, pick } = randomOf(seed);
  const text = (pieces = PIECES) => Array.from({ length: below(7) }, () => pick(pieces)).join("");
  return { pick, text, url: () => pick(SCHEMES) + pick(HOSTS) + pick(PORTS) + pick(["", `/${text()}`, `/${text()}`, `/a/b?${text()}`, `?${text()}`]) };
}

function describe(create) {
  try {
    const url = create();
    return Object.fromEntries(PARTS.map((name) => [name, url[name]]));
  } catch (error) {
    return error.name;
  }
}

test("generated URLs and references are parsed as in Node.js", () => {
  const { text, url } = generator(1);
  let plainCount = 0;
  for (let round = 0; round < 4000; round++) {
    const input = round % 2 === 0 ? [url()] : [`${["/", "?", "a", "//b/"][(round >> 1) % 4]}${text()}`, url()];
    if (input.length === 1 && plainUrl(input[0])) plainCount++;
    assert.deepEqual(describe(() => new OwnURL(...input)), describe(() => new URL(...input)), JSON.stringify(input));
  }
  assert.ok(plainCount > 200);
});

test("each character is treated as in Node.js, in each part of a URL", () => {
  for (let code = 0; code < 256; code++) {
    const character = String.fromCharCode(code);
    for (const input of [`http://a${character}b/`, `http://a/b${character}c`, `http://a/?${character}c`, `http://a/#${character}c`]) {
      if (plainUrl(input)) assert.deepEqual(describe(() => new OwnURL(input)), describe(() => new URL(input)), JSON.stringify(input));
    }
  }
});

test("generated edits of a URL and its parameters agree with Node.js", () => {
  const { pick, text } = generator(2);
  for (let round = 0; round < 500; round++) {
    const start = pick(["http://a/", "https://a.test:444/b?c=1&d=2&c=3#e", "http://a/?#"]);
    const urls = [new OwnURL(start), new URL(start)];
    const history = [start];
    for (let step = 0; step < 6; step++) {
      const name = pick([...Object.keys(VALUES), "pathname", "search", "hash", "append", "append", "set", "delete", "get"]);
      const values = name in VALUES ? [pick(VALUES[name])] : name in urls[1] ? [text().toWellFormed()] : [pick(["c", "d", "é "]), text()];
      history.push(name, values);
      for (const url of urls) {
        if (name in url) url[name] = values[0];
        else url.searchParams[name](...values);
      }
    }
    assert.deepEqual(...urls.map((url) => describe(() => url)), JSON.stringify(history));
    assert.deepEqual([...urls[0].searchParams], [...new OwnParams(urls[1].search)], JSON.stringify(history));
  }
});

test("generated queries are parsed and serialized as in Node.js", () => {
  const { text } = generator(3);
  // Node.js misreads characters outside of ASCII in a value that also has an invalid escape.
  const pieces = [...PIECES.filter((piece) => piece < "\x80"), "%F0%9F", "%EF%BB%BF", "%2B"];
  for (let round = 0; round < 2000; round++) {
    const query = text(pieces) + text(pieces);
    assert.deepEqual([...new OwnParams(query)], [...new URLSearchParams(query)], JSON.stringify(query));
    const pairs = [[text(), text()], [text(), text()]];
    assert.equal(`${new OwnParams(pairs)}`, `${new URLSearchParams(pairs)}`);
  }
  assert.deepEqual([...new OwnParams("é%=%ff😀")], [["é%", "\ufffd😀"]]);
});

test("long queries and forms need neither the full parser nor a step per character", async (context) => {
  const query = `text=${"Gr%C3%BC%C3%9Fe+aus+K%C3%B6ln".repeat(1000)}`;
  assert.ok(plainUrl(`https://a.test/?${query}`) && plainUrl(`https://a.test/é?${query}"é#a`));
  const decode = context.mock.method(globalThis, "decodeURIComponent");
  const form = await new OwnResponse(query, { headers: { "content-type": "application/x-www-form-urlencoded" } }).formData();
  assert.deepEqual([form.get("text"), decode.mock.callCount()], ["Grüße aus Köln".repeat(1000), 2]);
});
