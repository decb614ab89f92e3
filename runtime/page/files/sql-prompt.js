// A read-only SQL prompt for an object's database.

import { may } from "./api.js";
import { commandLine } from "./command-line.js";
import { command } from "./doing.js";
import { fill, make } from "./dom.js";
import { loader } from "./loader.js";
import { paged } from "./pager.js";
import { saveInputs } from "./saved-inputs.js";
import { PAGE_ROWS, readSql, resultTable } from "./sql-results.js";
import { count } from "./words.js";

/**
 * Returns the prompt's card. The node rejects writes, so the statement is sent as typed.
 *
 * @param {string} name the workload
 * @param {string} key
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function sqlPrompt(name, key, signal) {
  const input = make("textarea", {
    id: "sql-statement",
    rows: 3,
    required: true,
    disabled: !may("admin"),
    placeholder: "SELECT name, sql FROM sqlite_schema",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    keydown,
  });
  saveInputs(`${name}/${key}`, input);
  const note = may("admin") ? "Ctrl+Enter runs it. Reads are recorded in the audit log." : "Requires the admin role.";
  const button = make("button", { type: "submit", class: "do", disabled: !may("admin") }, "Run query");
  const form = make(
    "form",
    { class: "stack", submit },
    make("label", { for: input.id }, "Read-only statement"),
    input,
    make("div", { class: "row" }, button, make("span", { class: "note" }, note)),
  );
  const equivalent = make("div");
  const result = make("div");
  const { status, load } = loader(signal, () => fill(result));

  /** @param {KeyboardEvent} event */
  function keydown(event) {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (!event.repeat) form.requestSubmit();
  }

  /** @param {SubmitEvent} event */
  function submit(event) {
    event.preventDefault();
    const statement = input.value;
    fill(equivalent, command(commandLine("sql", [name, key, statement])));
    void load(async (until) => {
      const { columns, rows } = await readSql(name, key, until, statement);
      fill(result, rows.length > 0 && paged(rows, PAGE_ROWS, (page) => resultTable("Query result", columns, page)));
      return rows.length === 0 ? "No rows." : `${count(rows.length, "row")}.`;
    });
  }

  return make("section", { class: "card sql-prompt" }, make("h2", {}, "SQL prompt"), form, equivalent, status, result);
}
