// The whole application, without a cluster.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { type TestApplication, world } from "@shardloom/guest/testing";

import type Search from "../search/handler.ts";
import { createTenant, Receiver, runScenario, send } from "./scenario.ts";

const HOOK = "https://customer.example/hook";

let app: TestApplication;

beforeEach(async () => {
  app = await world.application({ env: "staging", secrets: { S3_ACCESS_KEY: "id", S3_SECRET_KEY: "secret" } });
});

test("an item is shown live, found in search and sent to a webhook, for its tenant only", async () => {
  const receiver = new Receiver(HOOK);
  app.answers(HOOK, ({ headers, text }) => ({ status: receiver.receive(new Headers(headers), text!) }));
  await runScenario({ client: app.client, receiver, eventually: async (check) => void (await app.advance("1m"), await check()) });
});

test("a removal closes the live views of that member and of ended sessions", async () => {
  const [ada, bob] = [await createTenant(app), await createTenant(app)];
  await send(ada.browser, "PUT", `${ada.org}/members/${bob.user}`);
  const live = await bob.browser.subscribe(`${ada.project}/live`);
  assert.equal((await bob.browser.fetch(`${ada.org}/webhook`, { method: "PUT", json: { url: HOOK } })).status, 403);

  const own = await ada.browser.subscribe(`${ada.project}/live`);
  await send(ada.browser, "DELETE", `${ada.org}/members/${bob.user}`);
  await send(ada.browser, "POST", "/api/logout");
  await app.deliver();
  assert.ok(live.closed && own.closed);
  assert.deepEqual((await send(bob.browser, "GET", "/api/me")).orgs, [bob.user]);
  assert.equal((await ada.browser.fetch("/api/me")).status, 401);
});

test("a webhook is retried for a day, and never reaches a private address", async () => {
  const { browser, org, project } = await createTenant(app);
  app.answers(HOOK, { status: 500 });
  for (const url of [HOOK, "http://localhost/admin"]) {
    await send(browser, "PUT", `${org}/webhook`, { url });
    await send(browser, "POST", `${project}/items`, { title: "Checkout fails" });
    await app.advance("2d");
  }
  assert.deepEqual(app.fetched().map(({ url }) => url), Array(35).fill(HOOK));
});

test("an attachment goes to the environment's bucket, and comes back in ranges", async () => {
  const { browser, user, project } = await createTenant(app);
  const path = `${project}/items/${(await send(browser, "POST", `${project}/items`, { title: "Checkout fails" })).id}/attachments`;
  app.answers(`https://s3.eu-central-1.amazonaws.com/tracker-staging/${user}/web/*`, ({ method }) => (method === "GET" ? { status: 206, body: "log" } : {}));
  const file = await (await browser.fetch(`${path}?name=trace.txt`, { method: "POST", body: "a log" })).json();
  const download = await browser.fetch(`${path}/${file.id}`, { headers: { range: "bytes=2-" } });
  assert.deepEqual([download.status, await download.text()], [206, "log"]);
  assert.match(download.headers.get("content-disposition")!, /^attachment;.*trace\.txt$/);

  const [put, get] = app.fetched();
  assert.deepEqual([put!.text, get!.url, new Headers(get!.headers).get("range")], ["a log", put!.url, "bytes=2-"]);
  assert.match(new Headers(put!.headers).get("authorization")!, /^AWS4-HMAC-SHA256 Credential=id\//);
});

test("a search matches word stems, and takes operators as text", async () => {
  const search = app.object<Search>("search", "acme").$internal;
  await search.add({ project: "web", id: 1, title: "Checkout fails", body: "Payments are declined" });
  await search.add({ project: "ios", id: 2, title: "Payment page is slow", body: "" });
  const find = async (text: string) => (await search.find(text)).map(({ id }) => id);
  assert.deepEqual([await find("payment"), await find("failing PAYMENT"), await find('"slow'), await find("slow OR fails")], [[2, 1], [1], [2], []]);
});
