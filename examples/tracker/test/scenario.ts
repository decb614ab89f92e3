// The scenario that runs both without a cluster (`tracker.test.ts`) and against a deployment (`deployed.ts`).

import assert from "node:assert/strict";
import { createHmac, randomBytes, randomUUID } from "node:crypto";

import type { FeedEvent } from "@shardloom/guest/testing";

/** One user's browser. */
export interface Browser {
  fetch(path: string, init?: { method?: string; json?: unknown }): Promise<Response>;
  subscribe(path: string): Promise<{ received(): FeedEvent[]; close(): void }>;
}

export interface Site {
  client(): Browser;
  /** Runs `check` after messages and retries have had their time. */
  eventually(check: () => unknown): Promise<void>;
  /** Absent if the deployment cannot reach the test. */
  receiver?: Receiver;
}

/** A customer's endpoint. It fails the first attempt of each event. */
export class Receiver {
  readonly url: string;
  readonly accepted: { headers: Headers; body: string }[] = [];
  #seen = new Set<string | null>();

  constructor(url: string) {
    this.url = url;
  }

  /** Returns the status of the response. */
  receive(headers: Headers, body: string): number {
    const id = headers.get("webhook-id");
    if (!this.#seen.has(id)) {
      this.#seen.add(id);
      return 503;
    }
    this.accepted.push({ headers, body });
    return 204;
  }
}

/** Sends a request that must succeed, and returns its JSON. */
export async function send(browser: Browser, method: string, path: string, json?: unknown) {
  const response = await browser.fetch(path, { method, json });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return text === "" ? undefined : JSON.parse(text);
}

/** Registers a user with an organisation and its project `web`. The names are random, because a deployment keeps them. */
export async function createTenant<Client extends Browser>(site: { client(): Client }, preferences = {}) {
  const [browser, user, password] = [site.client(), `test-${randomBytes(8).toString("hex")}`, randomUUID()];
  const [org, project] = [`/api/orgs/${user}`, `/api/orgs/${user}/projects/web`];
  await send(browser, "POST", "/api/register", { user, password, ...preferences });
  await send(browser, "PUT", org);
  await send(browser, "PUT", project);
  return { browser, user, password, org, project };
}

/** Creates an item, sees it live, finds it in search and receives its webhook. Another tenant sees none of it. */
export async function runScenario(site: Site): Promise<void> {
  const { receiver } = site;
  const { browser: ada, org, project } = await createTenant(site, { locale: "de-DE", timeZone: "Europe/Berlin" });
  const endpoint = receiver && (await send(ada, "PUT", `${org}/webhook`, { url: receiver.url }));
  const live = await ada.subscribe(`${project}/live`);

  const title = "Checkout fails";
  const item = await send(ada, "POST", `${project}/items`, { title, body: `${"A line of a long log. ".repeat(2800)}Payments are declined.` });
  const events: FeedEvent[] = [];
  await site.eventually(async () => {
    events.push(...live.received());
    assert.deepEqual(events, [{ name: "state", data: [] }, { name: "changed", data: item }]);
    assert.deepEqual(await send(ada, "GET", `${org}/search?q=payment`), [{ project: "web", id: item.id, title }]);
  });
  live.close();

  const { created, createdAt } = await send(ada, "GET", `${project}/items/${item.id}`);
  const format = (options: Intl.DateTimeFormatOptions) => new Date(createdAt).toLocaleString("de-DE", { ...options, timeZone: "Europe/Berlin" });
  assert.ok(created.startsWith(format({ dateStyle: "long" })) && created.endsWith(format({ timeStyle: "short" })), created);

  if (receiver) {
    await site.eventually(() => assert.equal(receiver.accepted.length, 1));
    const { headers, body } = receiver.accepted[0]!;
    const signed = `${headers.get("webhook-id")}.${headers.get("webhook-timestamp")}.${body}`;
    const key = Buffer.from(endpoint.secret.slice("whsec_".length), "base64");
    assert.equal(headers.get("webhook-signature"), `v1,${createHmac("sha256", key).update(signed).digest("base64")}`);
    const { type, data } = JSON.parse(body);
    assert.deepEqual([type, data.id, data.title], ["item.created", item.id, title]);
  }

  const eve = await createTenant(site);
  assert.deepEqual(await send(eve.browser, "GET", `${eve.org}/search?q=payment`), []);
  assert.deepEqual(await send(eve.browser, "GET", `${eve.project}/items`), []);
  const requests: [method: string, path: string, json?: object][] = [
    ["GET", org],
    ["GET", `${org}/search?q=payment`],
    ["PUT", `${org}/members/${eve.user}`],
    ["PUT", `${org}/webhook`, { url: "https://eve.example/" }],
    ["GET", `${project}/items`],
    ["POST", `${project}/items`, { title }],
    ["GET", `${project}/items/${item.id}`],
    ["PATCH", `${project}/items/${item.id}`, { status: "closed" }],
    ["POST", `${project}/items/${item.id}/attachments?name=a`, {}],
  ];
  for (const [method, path, json] of requests) {
    assert.equal((await eve.browser.fetch(path, { method, json })).status, 403, `${method} ${path}`);
    assert.equal((await site.client().fetch(path, { method, json })).status, 401, `${method} ${path}`);
  }
  await assert.rejects(eve.browser.subscribe(`${project}/live`), /not authorized/);
}
