// Hono in an HTTP component.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { after, before, describe, it } from "node:test";

import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const mac = (data, encoding) => createHmac("sha256", "a secret of at least thirty-two bytes").update(data).digest(encoding);

describe("hono", { timeout: 600_000 }, () => {
  let node, gate;
  /** Emits the path of each event that the client has received. */
  const client = new EventEmitter();
  const received = [];
  const send = (path, init = {}) => fetch(node.url(`/w/hono${path}`), { ...init, headers: { "x-key": "ada", ...init.headers } });

  before(async () => {
    node = await TestNode.start();
    gate = await startMock(async ({ path }, response) => {
      if (!received.includes(path)) await once(client, path);
      response.end();
    });
    await node.deploy("hono", "handlers/hono.ts", "--key-from", "header:x-key", "--stream", ...gate.grant);
  });
  after(async () => {
    gate?.stop();
    await node?.stop();
  });

  it("issues and checks a JWT", async () => {
    const token = await (await send("/token", { method: "POST", body: "ada" })).text();
    const [header, payload, signature] = token.split(".");
    assert.equal(signature, mac(`${header}.${payload}`, "base64url"));
    const open = (bearer) => send("/private", { headers: { authorization: `Bearer ${bearer}` } });
    assert.deepEqual(await (await open(token)).json(), { sub: "ada" });
    assert.equal((await open(`${header}.${payload}.${mac("other", "base64url")}`)).status, 401);
  });

  it("sets and checks signed cookies", async () => {
    const cookies = (await send("/session", { method: "POST", body: "ada" })).headers.getSetCookie().map((line) => line.split(";")[0]);
    assert.equal(decodeURIComponent(cookies[0]), `user=ada.${mac(Buffer.from("\xffuser=ada", "latin1"), "base64")}`);
    const read = async (cookie) => (await send("/session", { headers: { cookie } })).json();
    assert.deepEqual(await read(cookies.join("; ")), { user: "ada", theme: "dark" });
    assert.deepEqual(await read(cookies[0].replace("ada", "eve")), { user: false });
  });

  it("parses a multipart form with a binary file", async () => {
    const bytes = [0, 13, 10, 45, 45, 255, 254];
    const body = new FormData();
    body.set("title", "Grüße");
    body.set("file", new File([Uint8Array.from(bytes)], "tiny.png", { type: "image/png" }));
    const response = await send("/upload", { method: "POST", body });
    assert.deepEqual(await response.json(), { title: "Grüße", name: "tiny.png", type: "image/png", bytes });
  });

  it("streams each event before it produces the next", async () => {
    const response = await send(`/events?next=${encodeURIComponent(gate.url)}`);
    let text = "";
    for await (const chunk of response.body.pipeThrough(new TextDecoderStream())) {
      text += chunk;
      for (const [, data] of [...text.matchAll(/data: (\w+)\n\n/g)].slice(received.length)) {
        received.push(`/${data}`);
        client.emit(`/${data}`);
      }
    }
    assert.deepEqual(received, ["/one", "/two", "/three"]);
  });

  it("runs onAbort when the client disconnects", async () => {
    // A starved node may miss its one second for the callback, so each round disconnects again.
    for (let round = 0; !(await node.cluster.command("logs", "hono")).includes("the client has left"); round++) {
      assert.ok(round < 100, "onAbort never ran");
      const reader = (await send("/endless")).body.getReader();
      await reader.read();
      await reader.cancel();
    }
  });
});
