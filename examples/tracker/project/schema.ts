// The tables of one project. After a change, run `npm run generate` to write the next migration.

import { relations } from "drizzle-orm";
import { index, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const items = sqliteTable("items", {
  id: integer("id").primaryKey({ autoIncrement: true }),
  title: text("title").notNull(),
  body: text("body").notNull(),
  author: text("author").notNull(),
  status: text("status", { enum: ["open", "closed"] }).notNull().default("open"),
  createdAt: integer("created_at").notNull(),
});

export const attachments = sqliteTable(
  "attachments",
  {
    id: text("id").primaryKey(),
    itemId: integer("item_id").notNull().references(() => items.id),
    name: text("name").notNull(),
    bytes: integer("bytes").notNull(),
  },
  (table) => [index("attachments_by_item").on(table.itemId)],
);

export const itemRelations = relations(items, ({ many }) => ({ attachments: many(attachments) }));
export const attachmentRelations = relations(attachments, ({ one }) => ({ item: one(items, { fields: [attachments.itemId], references: [items.id] }) }));
