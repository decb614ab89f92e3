// The full-text index of all projects of an organisation, which is its key. The projects feed it with messages.

import { Durable, internal, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

import type Org from "../org/handler.ts";
import { checkText, userOf } from "../rules.ts";

const RESULTS_MAX = 20;
const MIGRATIONS = ["CREATE VIRTUAL TABLE entries USING fts5(project UNINDEXED, id UNINDEXED, title, body, tokenize = 'porter unicode61')"];

export type Hit = { project: string; id: number; title: string };

export default class Search extends Durable {
  private db = database(this, MIGRATIONS);

  override authorize(): boolean {
    return this.query<Org>("org", this.key).admits(userOf(this.caller));
  }

  /** A message is processed exactly once, so no item is indexed twice. */
  @internal add({ project, id, title, body }: Hit & { body: string }): void {
    this.db.exec("INSERT INTO entries VALUES (?, ?, ?, ?)", project, id, title, body);
  }

  /** Returns the items that have all the words, best match first. */
  @query find(text: string): Hit[] {
    // Quotes keep FTS5 from reading the input as operators.
    const words = checkText(text, "A search", 1, 200).trim().split(/[\s\0]+/).map((word) => `"${word.replaceAll('"', '""')}"`);
    return this.db.exec<Hit>("SELECT project, id, title FROM entries(?) ORDER BY rank LIMIT ?", words.join(" "), RESULTS_MAX).toArray();
  }
}
