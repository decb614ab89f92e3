// A project's items, in its own SQLite database. Each key is `ORG/PROJECT`.

import { type AuthorizeRequest, call, Durable, internal, Invalid, NotFound, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";
import { desc, eq, lt } from "drizzle-orm";
import { drizzle } from "drizzle-orm/durable-sqlite";

import type Account from "../account/handler.ts";
import type Org from "../org/handler.ts";
import { checkText, userOf } from "../rules.ts";
import type Search from "../search/handler.ts";
import migrations from "./drizzle/migrations.js";
import * as schema from "./schema.ts";
import { attachments, items } from "./schema.ts";

const PAGE_SIZE = 50;
/** Keeps an item within the size of a message. */
const BODY_CHARACTERS_MAX = 100_000;
const SUMMARY = { id: items.id, title: items.title, status: items.status };

type Item = typeof items.$inferSelect;
export type Summary = Pick<Item, keyof typeof SUMMARY>;

export default class Project extends Durable<{ changed: Summary }> {
  protected db = drizzle(database(this, migrations), { schema });

  override authorize(_method: string, { params: { session } }: AuthorizeRequest): boolean {
    const { org, project } = this.names();
    const user = userOf(this.caller);
    // The gateway checks a live view's session only when it opens. The node repeats this check every ten minutes.
    if (session && !this.query<Account>("account", user).session(session)) return false;
    return this.query<Org>("org", org).admits(user, project);
  }

  @call create(title: string, body = ""): Summary {
    checkText(title, "The title", 1, 200);
    checkText(body, "The text", 0, BODY_CHARACTERS_MAX);
    const item = this.db.insert(items).values({ title, body, author: userOf(this.caller), createdAt: Date.now() }).returning().get();
    const { org, project } = this.names();
    this.send<Search>("search", org).add({ project, id: item.id, title, body });
    return this.announce("item.created", item);
  }

  @call setStatus(id: number, status: Item["status"]): Summary {
    if (!items.status.enumValues.includes(status)) throw new Invalid("The status must be open or closed.");
    const item = this.db.update(items).set({ status }).where(eq(items.id, this.get(id).id)).returning().get();
    return this.announce("item.updated", item);
  }

  /** Records a file that the gateway has stored in the bucket. */
  @call attach(file: typeof attachments.$inferInsert): void {
    this.db.insert(attachments).values(file).run();
  }

  /** Returns the newest items. For the next page, pass the last ID. */
  @query({ events: ["changed"] }) list(before = Number.MAX_SAFE_INTEGER): Summary[] {
    return this.db.select(SUMMARY).from(items).where(lt(items.id, before)).orderBy(desc(items.id)).limit(PAGE_SIZE).all();
  }

  @query get(id: number) {
    const item = this.db.query.items.findFirst({ where: eq(items.id, id), with: { attachments: true } }).sync();
    if (!item) throw new NotFound("There is no such item.");
    return item;
  }

  /** Closes the live views of removed members. */
  @internal recheckMembers(): void {
    this.recheck();
  }

  /** The event and the message commit with the item, so neither can be lost. */
  private announce(type: string, { id, title, status }: Item): Summary {
    const { org, project } = this.names();
    this.publish("changed", { id, title, status });
    this.send<Org>("org", org).notify({ type, timestamp: new Date().toISOString(), data: { org, project, id, title, status } });
    return { id, title, status };
  }

  private names() {
    const [org = "", project = ""] = this.key.split("/");
    return { org, project };
  }
}
