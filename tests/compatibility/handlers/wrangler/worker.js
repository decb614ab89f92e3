// The recorded Wrangler project. A POST adds a note, and every request returns the object's whole state.

import { DurableObject } from "cloudflare:workers";

/** Long enough for the recorder to pause the workload first. */
const ALARM_DELAY_MS = 20_000;

export class Notes extends DurableObject {
  constructor(ctx, env) {
    super(ctx, env);
    ctx.storage.sql.exec("CREATE TABLE IF NOT EXISTS notes(text TEXT)");
  }

  async add(text) {
    const { storage } = this.ctx;
    storage.sql.exec("INSERT INTO notes VALUES (?)", text);
    // JSON cannot represent these types.
    await storage.put("last", new Map([[text, { at: new Date(0), id: 2n ** 64n, bytes: Uint8Array.of(0, 255) }]]));
  }

  async remind() {
    await this.ctx.storage.setAlarm(Date.now() + ALARM_DELAY_MS);
  }

  async alarm() {
    const { storage } = this.ctx;
    await storage.put("alarms", ((await storage.get("alarms")) ?? 0) + 1);
  }

  async read() {
    const { storage } = this.ctx;
    const [[text, { at, id, bytes }]] = await storage.get("last");
    return {
      notes: storage.sql.exec("SELECT text FROM notes ORDER BY rowid").toArray().map((row) => row.text),
      last: `${text} ${at.toISOString()} ${id} ${bytes}`,
      alarms: (await storage.get("alarms")) ?? 0,
      hasAlarm: (await storage.getAlarm()) !== null,
    };
  }
}

export default {
  async fetch(request, env) {
    const notes = env.NOTES.get(env.NOTES.idFromName("ada"));
    if (request.method === "POST") await notes.add(await request.text());
    if (request.method === "PUT") await notes.remind();
    return Response.json(await notes.read());
  },
};
