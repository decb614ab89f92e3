// The tables of one project. drizzle-kit has generated the first two migrations from them.

import { relations, sql } from "drizzle-orm";
import { check, index, integer, primaryKey, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const issues = sqliteTable(
  "issues",
  {
    id: integer("id").primaryKey({ autoIncrement: true }),
    title: text("title").notNull(),
    body: text("body").notNull(),
    status: text("status", { enum: ["open", "closed"] }).notNull().default("open"),
    createdAt: integer("created_at").notNull(),
  },
  (table) => [
    // Every index ends in the rowid, so this one also sorts the issues of each status by ID.
    index("issues_by_status").on(table.status),
    check("valid_status", sql`${table.status} IN ('open', 'closed')`),
  ],
);

export const comments = sqliteTable(
  "comments",
  {
    id: integer("id").primaryKey(),
    issueId: integer("issue_id").notNull().references(() => issues.id, { onDelete: "cascade" }),
    author: text("author").notNull(),
    body: text("body").notNull(),
  },
  (table) => [index("comments_by_issue").on(table.issueId)],
);

export const labels = sqliteTable(
  "labels",
  {
    issueId: integer("issue_id").notNull().references(() => issues.id, { onDelete: "cascade" }),
    name: text("name").notNull(),
  },
  (table) => [primaryKey({ columns: [table.issueId, table.name] }), index("labels_by_name").on(table.name, table.issueId)],
);

export const issueRelations = relations(issues, ({ many }) => ({ comments: many(comments), labels: many(labels) }));
export const commentRelations = relations(comments, ({ one }) => ({ issue: one(issues, { fields: [comments.issueId], references: [issues.id] }) }));
export const labelRelations = relations(labels, ({ one }) => ({ issue: one(issues, { fields: [labels.issueId], references: [issues.id] }) }));
