// A Durable Object that runs statements as the `sql` guest does, at the same URLs.

/** @typedef {{ sql: string, values?: unknown[] }} Step */
/** @typedef {{ columnNames: string[], rowsWritten: number, raw(): Iterable<unknown[]> }} Cursor */
/** @typedef {{ exec(sql: string, ...values: unknown[]): Cursor }} SqlStorage */
/** @typedef {{ idFromName(name: string): unknown, get(id: unknown): Database }} Namespace */

export class Database {
  /** @param {{ storage: { sql: SqlStorage } }} state */
  constructor(state) {
    this.sql = state.storage.sql;
  }

  /** @param {Request} request */
  async fetch(request) {
    const steps = /** @type {Step[]} */ (await request.json());
    const results = steps.map(({ sql, values = [] }) => {
      const cursor = this.sql.exec(sql, ...values);
      return { rows: [...cursor.raw()], columns: cursor.columnNames, changes: cursor.rowsWritten };
    });
    return Response.json(results);
  }
}

export default {
  /**
   * @param {Request} request
   * @param {{ databases: Namespace }} env
   */
  fetch(request, { databases }) {
    const key = request.url.slice(request.url.lastIndexOf("/") + 1, request.url.indexOf("?"));
    return databases.get(databases.idFromName(key)).fetch(request);
  },
};
