// The tracker with only its first migration. The tests deploy it to get objects with an old schema.

import { database } from "@shardloom/guest/sql";
import { drizzle } from "drizzle-orm/durable-sqlite";

import tables from "./drizzle/0000_tables.sql";
import * as schema from "./schema.ts";
import Tracker from "./tracker.ts";

export default class FirstVersion extends Tracker {
  protected override db = drizzle(database(this, [tables]), { schema });
}
