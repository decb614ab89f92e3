// The paged list of a workload's objects, with their sizes and a prefix filter.

import { may, read } from "./api.js";
import { cluster } from "./cluster.js";
import { cell, fill, make, say, table } from "./dom.js";
import { loader } from "./loader.js";
import { objectWorkload } from "./object-support.js";
import { pager } from "./pager.js";
import { saveInputs, savedState } from "./saved-inputs.js";
import { bytes, count, percent, segment } from "./words.js";

/** @import { Objects } from '../shapes.js' */

/** Objects per page, which is about two screens. */
const PAGE_OBJECTS = 50;

/**
 * Returns a card that is hidden unless the workload has object scope.
 *
 * @param {string} name the workload
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function objectList(name, signal) {
  const contents = may("admin") ? listing(name, signal) : [make("p", { class: "note" }, "Requires the admin role.")];
  const card = make("section", { class: "card object-list" }, make("h2", {}, "Objects"), ...contents);
  cluster.watch(["workloads"], () => card.toggleAttribute("hidden", !objectWorkload(name)), signal);
  return card;
}

/**
 * Loads pages only on request, because measuring an object scans its rows.
 *
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {HTMLElement[]}
 */
function listing(name, signal) {
  const input = make("input", { id: "object-prefix", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const refresh = make("button", { type: "button", hidden: true, click: () => turn(0) }, "Refresh");
  const warning = make("p", { class: "result bad", role: "alert" });
  const rows = make("div");
  const buttons = pager(turn);
  const { status, load } = loader(signal, clear);
  // Each page but the first has an `after` cursor.
  /** @type {{ prefix?: string, index: number, cursors: (string | undefined)[] }} */
  const position = savedState(`objects ${name}`, { index: 0, cursors: [] });
  saveInputs(name, input);

  function clear() {
    fill(rows);
    say(warning, "");
    buttons.element.hidden = true;
  }

  /** @param {SubmitEvent} event */
  function submit(event) {
    event.preventDefault();
    Object.assign(position, { prefix: input.value, index: 0, cursors: [] });
    clear();
    turn(0);
  }

  /** @param {number} step */
  function turn(step) {
    refresh.hidden = false;
    void load((until) => showPage(until, position.index + step));
  }

  /**
   * @param {AbortSignal} until
   * @param {number} target the page's index
   * @returns {Promise<string>}
   */
  async function showPage(until, target) {
    const { prefix, cursors } = position;
    // One extra object shows whether another page exists. The API's `next` is also set for a full last page.
    const query = { prefix, after: cursors[target], limit: PAGE_OBJECTS + 1, sizes: true };
    /** @type {Objects} */
    const page = await read(`/v1/workloads/${segment(name)}/objects`, { query, signal: until });
    const keys = page.objects.slice(0, PAGE_OBJECTS);
    position.index = target;
    cursors[target + 1] = keys.at(-1);
    buttons.show(target, page.objects.length > keys.length || page.next !== null);
    fill(rows, keys.length > 0 && objectTable(name, keys, page.bytes));
    const incomplete = `This list may be incomplete: ${count(page.unknown_shards, "shard")} could not be read.`;
    say(warning, page.unknown_shards > 0 ? incomplete : "");
    if (keys.length === 0) return "No objects found.";
    return `${count(keys.length, "object")} on this page.`;
  }

  const form = make(
    "form",
    { class: "row", submit },
    make("label", { for: input.id }, "Prefix"),
    input,
    make("button", { type: "submit", class: "do" }, "List objects"),
    refresh,
  );
  if (position.prefix !== undefined) turn(0);
  return [form, warning, status, rows, buttons.element];
}

/**
 * @param {string} name
 * @param {string[]} keys
 * @param {number[] | null} sizes in bytes, in the order of the keys
 * @returns {HTMLElement}
 */
function objectTable(name, keys, sizes) {
  const limit = objectWorkload(name)?.limits.object_bytes;
  const { element, body } = table(`Objects of ${name}`, sizes ? ["Key", "Size"] : ["Key"]);
  for (const [index, key] of keys.entries()) {
    const href = `#object/${segment(name)}/${encodeURIComponent(key)}`;
    const link = make("a", { href }, key || make("em", {}, "(empty key)"));
    const size = sizes?.[index];
    body.append(make("tr", {}, cell("Key", link), size !== undefined && cell("Size", sizeText(size, limit))));
  }
  return element;
}

/**
 * @param {number} size
 * @param {number | null | undefined} limit
 */
function sizeText(size, limit) {
  return limit ? `${bytes(size)} (${percent(size / limit)} of ${bytes(limit)})` : bytes(size);
}
