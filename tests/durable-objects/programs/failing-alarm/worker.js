// An alarm that fails until a request to /fix.

import { DurableObject } from "cloudflare:workers";

export class Job extends DurableObject {
  /** @param {Request} request */
  async fetch(request) {
    const { storage } = this.ctx;
    const { pathname } = new URL(request.url);
    if (pathname === "/start") await storage.setAlarm(Date.now());
    if (pathname === "/fix") await storage.put("isFixed", true);
    return Response.json({ attempts: (await storage.get("attempts")) ?? 0, isDone: (await storage.get("isDone")) ?? false });
  }

  async alarm() {
    const { storage } = this.ctx;
    await storage.put("attempts", ((await storage.get("attempts")) ?? 0) + 1);
    if (!(await storage.get("isFixed"))) throw new Error("a bug");
    await storage.put("isDone", true);
  }
}

export default {
  /** @type {(request: Request, env: any) => Promise<Response>} */
  fetch: (request, env) => env.Job.getByName("a").fetch(request),
};
