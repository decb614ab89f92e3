// The steps of a run, in the form in which a replay looks them up. They stay valid while only turns change the journal.

import * as journal from "./journal.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */

/** The longest result that stays in memory, in characters. A longer one takes more time to parse than to read. */
const KEPT_OUTPUT_LENGTH_MAX = 512;

export class StoredSteps {
  /** @type {StepRecord[]} A turn changes them in place. */
  rows = [];
  /** @type {Map<string, StepRecord[]>} Each list is indexed by the steps' `count`. */
  #byName = new Map();
  /** @type {Map<StepRecord, string>} The JSON of results, which is empty for `undefined`. */
  #outputs = new Map();

  constructor() {
    for (const row of journal.readSteps()) this.add(row);
  }

  /** @param {StepRecord} row */
  add(row) {
    this.rows.push(row);
    const named = this.#byName.get(row.name) ?? [];
    named[row.count] = row;
    this.#byName.set(row.name, named);
  }

  /** @type {(name: string, count: number) => StepRecord | undefined} */
  find(name, count) {
    return this.#byName.get(name)?.[count];
  }

  /**
   * Returns a new copy of a completed step's result.
   *
   * @param {StepRecord} row
   * @returns {unknown}
   */
  output(row) {
    let json = this.#outputs.get(row);
    if (json === undefined) {
      json = journal.readOutput(row.index) ?? "";
      if (json.length <= KEPT_OUTPUT_LENGTH_MAX) this.#outputs.set(row, json);
    }
    return json === "" ? undefined : JSON.parse(json);
  }
}
