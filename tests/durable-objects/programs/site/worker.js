// A Worker with files, secrets and an unsupported binding.

import { DurableObject, env, waitUntil } from "cloudflare:workers";

const { TITLE, VAULT } = env;
const ROOMS = env.LIMITS.rooms;
const variables = () => [env.DEBUG, ROOMS, env.RATE];

class RenamedVault extends DurableObject {
  read() {
    return { title: TITLE, secret: this.env.API_KEY, count: this.ctx.storage.kv.get("count") };
  }

  async incrementSlowly() {
    await new Promise((resolve) => setTimeout(resolve, 50));
    this.ctx.storage.kv.put("count", (this.read().count ?? 0) + 1);
  }

  variables() {
    return variables();
  }

  readFile() {
    return env.ASSETS.fetch("http://assets/about");
  }

  get ownName() {
    return this.ctx.id.name;
  }

  /** The alarm is due before the timeout. */
  async schedule() {
    await this.ctx.storage.setAlarm(Date.now());
    setTimeout(() => this.ctx.storage.kv.put("count", (this.read().count ?? 0) + 10), 200);
    return true;
  }

  alarm() {
    return this.incrementSlowly();
  }

  fetch() {
    this.ctx.storage.kv.put("count", -1);
    return new Response(new ReadableStream(), { headers: { "content-type": "text/event-stream" } });
  }
}

export { RenamedVault as Vault };

async function incrementAfterAnother(vault) {
  while ((await vault.read()).count === undefined) await new Promise((resolve) => setTimeout(resolve, 50));
  await vault.incrementSlowly();
}

const ROUTES = {
  "/read": async (vault) => ({ worker: env.API_KEY, object: await vault.read() }),
  "/variables": async (vault) => [variables(), await vault.variables()],
  "/unawaited": (vault) => [vault.incrementSlowly(), vault.incrementSlowly()].length,
  "/background": (vault) => waitUntil(incrementAfterAnother(vault)) ?? null,
  "/stalled": () => waitUntil(new Promise(() => {})) ?? null,
  "/schedule": (vault) => vault.schedule(),
  "/name": (vault) => vault.ownName,
  "/stream": (vault) => vault.fetch("http://object/"),
  "/upload": () => env.UPLOADS.put("key", "value"),
  "/object-file": (vault) => vault.readFile(),
};

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    if (!(pathname in ROUTES)) return env.ASSETS.fetch(request);
    try {
      return Response.json(await ROUTES[pathname](VAULT.getByName(search, { locationHint: "weur" })));
    } catch (error) {
      return Response.json(error.message);
    }
  },
};
