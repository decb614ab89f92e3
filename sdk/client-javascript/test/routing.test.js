// Routing against a cluster of three nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, describe, it } from "node:test";

import { guest, Nodes, until } from "../../../tests/page/nodes.js";
import { Client } from "../client.js";

/** Keys of every length that the hash treats differently. */
const keys = (prefix) => Array.from({ length: 50 }, (_, length) => prefix + "abcdéfghij".repeat(5).slice(0, length));
const add = (client, key, workload = "words") =>
  client.call(workload, key, "add", "", { idempotencyKey: crypto.randomUUID(), timeout: 60_000 });
const ownerOf = (reply) => `http://${reply.headers.get("shardloom-node-http")}`;

describe("routing", { timeout: 180_000 }, () => {
  const realFetch = fetch;
  let cluster;
  let urls;
  let token;
  /** The node that received the latest attempt. */
  let receiver;

  before(async () => {
    globalThis.fetch = (url, options) => {
      if (url.includes("/v1/call/")) receiver = new URL(url).origin;
      return realFetch(url, options);
    };
    cluster = await Nodes.start(3);
    urls = [0, 1, 2].map((index) => cluster.url(index));
    const deploy = (...flags) => cluster.command("deploy", guest("word-count"), "--callers", "token", ...flags);
    await deploy("--name", "words");
    await deploy("--name", "tenants", "--shard-function", guest("by-tenant"));
    ({ token } = JSON.parse(await cluster.command("token", "create", "--role", "caller", "--name", "app", "--json")));
  });
  after(() => cluster?.end());

  async function countForwards(client, keys, workload) {
    let count = 0;
    for (const key of keys) {
      if (ownerOf(await add(client, key, workload)) !== receiver) count++;
    }
    return count;
  }

  /** Returns a key of the node, with a total of 1. */
  function keyOn(client, url) {
    async function tryKey() {
      const key = crypto.randomUUID();
      return ownerOf(await add(client, key)) === url && key;
    }
    return until("a key of the node", tryKey);
  }

  it("sends new keys to their owners", async () => {
    const client = new Client(urls, { token });
    await keyOn(client, urls[1]);
    let round = 0;
    await until("no forwards", async () => (await countForwards(client, keys(round++))) === 0);
  });

  it("sends known keys of a custom shard function to their owners", async () => {
    const client = new Client(urls, { token });
    const tenants = keys("t").map((tenant) => `${tenant}:ada`);
    await until("no forwards", async () => (await countForwards(client, tenants, "tenants")) === 0);
  });

  it("routes a call without an idempotency key only on request", async () => {
    for (const routing of [undefined, "off", "all"]) {
      const client = new Client(urls, { token, routing });
      await client.call("words", await keyOn(client, urls[1]));
      assert.equal(receiver, routing === "all" ? urls[1] : urls[0]);
    }
  });

  it("stays with the first of several proxies", async (context) => {
    const proxies = [];
    for (const url of urls) {
      const proxy = createServer((incoming, response) => {
        const relay = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers));
        incoming.pipe(request(url + incoming.url, { method: incoming.method, headers: incoming.headers }, relay));
      });
      await once(proxy.listen(0, "127.0.0.1"), "listening");
      context.after(() => proxy.close());
      proxies.push(`http://127.0.0.1:${proxy.address().port}`);
    }
    const client = new Client(proxies, { token });
    await add(client, await keyOn(client, urls[1]));
    assert.equal(receiver, proxies[0]);
  });

  it("falls back from a hung or dead owner, and executes the call once", async () => {
    const clients = [new Client(urls, { token }), new Client(urls, { token })];
    const owned = await Promise.all(clients.map((client) => keyOn(client, urls[2])));
    const faults = [() => cluster.pause(2), () => cluster.kill(2)];
    for (const [index, client] of clients.entries()) {
      await faults[index]();
      const reply = await add(client, owned[index]);
      assert.equal(reply.text(), "2");
      assert.ok(reply.tries > 1);
      assert.equal(await countForwards(client, [owned[index]]), 0);
    }
  });

  // The third node is dead by now, so stopping the first one cuts off the second.
  it("leaves an owner that has lost its lease", async () => {
    const client = new Client(urls, { token });
    const key = await keyOn(client, urls[1]);
    await cluster.pause(0);
    const reply = add(client, key);
    try {
      await until("a direct attempt", () => receiver === urls[1]);
      await until("a fallback", () => receiver === urls[0]);
    } finally {
      cluster.resume(0);
    }
    assert.equal((await reply).text(), "2");
  });
});
