// An issue tracker. Each key is one project, with its own SQLite database.

import { call, Durable, Invalid, NotFound, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";
import { and, asc, desc, eq, lt, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/durable-sqlite";

import migrations from "./drizzle/migrations.js";
import * as schema from "./schema.ts";
import { comments, issues, labels } from "./schema.ts";

const PAGE_SIZE = 20;
/** The columns of an issue in a list. */
const SUMMARY = { id: issues.id, title: issues.title, status: issues.status };

type Issue = typeof issues.$inferSelect;
type Summary = Pick<Issue, keyof typeof SUMMARY>;

export default class Tracker extends Durable<{ changed: Summary }> {
  protected db = drizzle(database(this, migrations), { schema });

  @call open(title: string, body = "", labelNames: string[] = []) {
    if (typeof body !== "string" || !Array.isArray(labelNames)) throw new Invalid("the body must be a string, and the labels an array");
    const values = { title: required(title, "the title"), body, createdAt: Date.now() };
    const issue = this.db.insert(issues).values(values).returning(SUMMARY).get();
    for (const name of labelNames) this.label(issue.id, name);
    this.publish("changed", issue);
    return issue.id;
  }

  @call setStatus(id: number, status: Issue["status"]) {
    if (!issues.status.enumValues.includes(status)) throw new Invalid("the status must be open or closed");
    this.expectIssue(id);
    this.publish("changed", this.db.update(issues).set({ status }).where(eq(issues.id, id)).returning(SUMMARY).get());
  }

  @call label(id: number, name: string) {
    this.expectIssue(id);
    this.db.insert(labels).values({ issueId: id, name: required(name, "a label") }).onConflictDoNothing().run();
  }

  @call comment(id: number, author: string, body: string) {
    this.expectIssue(id);
    this.db.insert(comments).values({ issueId: id, author: required(author, "the author"), body: required(body, "the comment") }).run();
  }

  /** Deletes an issue. The foreign keys delete its comments and labels. */
  @call remove(id: number) {
    this.expectIssue(id);
    this.db.delete(issues).where(eq(issues.id, id)).run();
  }

  /** Returns the newest open issues. For the next page, pass the last ID. */
  @query({ events: ["changed"] }) newest(before = Number.MAX_SAFE_INTEGER) {
    const isListed = and(eq(issues.status, "open"), lt(issues.id, checkedId(before)));
    return this.db.select(SUMMARY).from(issues).where(isListed).orderBy(desc(issues.id)).limit(PAGE_SIZE).all();
  }

  /** Returns the newest issues that have a label. */
  @query labelled(name: string) {
    const joined = this.db.select(SUMMARY).from(labels).innerJoin(issues, eq(labels.issueId, issues.id));
    return joined.where(eq(labels.name, required(name, "the label"))).orderBy(desc(labels.issueId)).limit(PAGE_SIZE).all();
  }

  @query get(id: number) {
    const issue = this.db.query.issues.findFirst({
      where: eq(issues.id, checkedId(id)),
      with: { labels: { orderBy: asc(labels.name) }, comments: { columns: { author: true, body: true }, orderBy: asc(comments.id) } },
    }).sync();
    if (issue === undefined) throw new NotFound(`there is no issue ${id}`);
    return { ...issue, labels: issue.labels.map(({ name }) => name) };
  }

  /** Returns the issues whose title or body has all the words, best match first. */
  @query search(text: string) {
    // Quotes keep FTS5 from reading the input as operators.
    const words = required(text, "the search").split(/[\s\0]+/).map((word) => `"${word.replaceAll('"', '""')}"`);
    return this.db.all<Summary>(sql`
      SELECT issues.id, issues.title, issues.status FROM issue_search JOIN issues ON issues.id = issue_search.rowid
      WHERE issue_search MATCH ${words.join(" ")} ORDER BY rank LIMIT ${PAGE_SIZE}`);
  }

  private expectIssue(id: number) {
    const issue = this.db.select({ id: issues.id }).from(issues).where(eq(issues.id, checkedId(id))).get();
    if (issue === undefined) throw new NotFound(`there is no issue ${id}`);
  }
}

function required(text: unknown, subject: string): string {
  if (typeof text !== "string" || text.trim() === "") throw new Invalid(`${subject} must be a non-empty string`);
  return text.trim();
}

function checkedId(id: number): number {
  if (!Number.isSafeInteger(id)) throw new Invalid("an issue's ID must be an integer");
  return id;
}
