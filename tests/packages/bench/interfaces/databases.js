// The CLI's commands for one object's database, beside the sqlite3 shell.

import { writeFileSync } from "node:fs";

import { WORKLOAD } from "./http.js";

const rowsOf = (count, row) => Array.from({ length: count }, (_, index) => row(index));
const PEOPLE = "CREATE TABLE people(id INTEGER PRIMARY KEY, name TEXT, notes TEXT);";

/** Writes a database of about 6 MB per unit of scale. */
async function createDatabase({ path, scale, run }) {
  const rows = `SELECT value, 'person ' || value, hex(randomblob(140)) FROM generate_series(1, ${20_000 * scale})`;
  await run("sqlite3", path("source.db"), `${PEOPLE} INSERT INTO people ${rows}`);
  return path("source.db");
}

/** Like `createDatabase`, but also imports it. */
async function importDatabase(context, workload = WORKLOAD) {
  const source = await createDatabase(context);
  await context.cli("sql", workload, context.key, "--import", source, "--mark-applied", "0");
  return source;
}

/** @returns {import("./main.js").Case} */
function csvImport(name, linesOf) {
  return {
    name,
    baseline: "sqlite3 .import",
    async prepare({ path, key, scale, run, cli }) {
      writeFileSync(path("rows.csv"), `${linesOf(scale).join("\n")}\n`);
      return {
        ours: () => cli("sql", WORKLOAD, key, "--import", path("rows.csv")),
        theirs: () => run("sqlite3", path("plain.db"), `.import --csv ${path("rows.csv")} rows`),
      };
    },
  };
}

/** @type {import("./main.js").Case[]} */
export const cases = [
  csvImport("CLI: import CSV (50,000 rows)", (scale) => [
    "id,name,email,total,placed",
    ...rowsOf(50_000 * scale, (id) => `${id},"Doe, Jane ${id}",user${id}@example.com,${id % 997}.25,2027-01-${10 + (id % 19)}`),
  ]),
  csvImport("CLI: import CSV of 500 rows (200 columns)", (scale) => [
    rowsOf(200 * scale, (column) => `c${column}`).join(),
    ...rowsOf(500, (row) => rowsOf(200 * scale, (column) => (row * column) % 1000).join()),
  ]),
  {
    name: "CLI: import CSV of 500 rows that omits a column with a default (200 columns)",
    baseline: "sqlite3 .import",
    async prepare({ path, key, scale, run, cli }) {
      const header = rowsOf(200 * scale - 1, (column) => `c${column}`).join();
      const rows = rowsOf(500, (row) => rowsOf(200 * scale - 1, (column) => (row * column) % 1000).join());
      writeFileSync(path("rows.csv"), `${[header, ...rows].join("\n")}\n`);
      await cli("sql", WORKLOAD, key, "--write", `CREATE TABLE rows(${header}, added DEFAULT 7)`);
      return {
        ours: () => cli("sql", WORKLOAD, key, "--import", path("rows.csv")),
        theirs: () => run("sqlite3", path("plain.db"), `.import --csv ${path("rows.csv")} rows`),
      };
    },
  },
  {
    name: "CLI: import a dump (6 MB)",
    baseline: "sqlite3 .read",
    async prepare(context) {
      const { path, key, run, cli } = context;
      await run("sqlite3", await createDatabase(context), `.output ${path("dump.sql")}`, ".dump");
      return {
        ours: () => cli("sql", WORKLOAD, key, "--import", path("dump.sql"), "--mark-applied", "0"),
        theirs: () => run("sqlite3", path("plain.db"), `.read ${path("dump.sql")}`),
      };
    },
  },
  {
    name: "CLI: import a database (6 MB)",
    baseline: "sqlite3 VACUUM INTO",
    async prepare(context) {
      const source = await createDatabase(context);
      return {
        ours: () => context.cli("sql", WORKLOAD, context.key, "--import", source, "--mark-applied", "0"),
        theirs: () => context.run("sqlite3", source, `VACUUM INTO '${context.path("plain.db")}'`),
      };
    },
  },
  {
    name: "CLI: export a database (6 MB)",
    baseline: "sqlite3 .backup",
    async prepare(context) {
      const source = await importDatabase(context);
      return {
        ours: () => context.cli("sql", WORKLOAD, context.key, "--export", context.path("export.db")),
        theirs: () => context.run("sqlite3", source, `.backup ${context.path("plain.db")}`),
      };
    },
  },
  {
    name: "CLI: rewind one row (6 MB)",
    baseline: "sqlite3 .restore",
    async prepare(context) {
      const { key, cli, run, path } = context;
      const source = await importDatabase(context, "recorded");
      const change = await cli("sql", "recorded", key, "--write", "--skip-migrations", "UPDATE people SET name = 'wrong' WHERE id = 7");
      return {
        ours: () => cli("restore", "--workload", "recorded", "--key", key, "--point", /--point (\d+)/.exec(change)[1], "--yes"),
        theirs: () => run("sqlite3", path("plain.db"), `.restore ${source}`),
      };
    },
  },
];
