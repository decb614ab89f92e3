// Splits a long list into pages.

import { fill, make, say } from "./dom.js";
import { number } from "./words.js";

/**
 * Returns the buttons that turn pages. They are reused for every page, so they keep the keyboard focus.
 *
 * @param {(step: -1 | 1) => void} turn
 */
export function pager(turn) {
  const previous = make("button", { type: "button", click: () => turn(-1) }, "Previous page");
  const next = make("button", { type: "button", click: () => turn(1) }, "Next page");
  const position = make("span", { class: "note", role: "status" });
  const element = make("div", { class: "row", hidden: true }, previous, next, position);

  /**
   * @param {number} index the current page, starting at 0
   * @param {boolean} hasNext
   */
  function show(index, hasNext) {
    previous.disabled = index === 0;
    next.disabled = !hasNext;
    element.hidden = index === 0 && !hasNext;
    say(position, `Page ${number(index + 1)}`);
  }

  return { element, show };
}

/**
 * Renders a loaded list one page at a time.
 *
 * @template T
 * @param {T[]} items
 * @param {number} pageSize
 * @param {(page: T[]) => HTMLElement} render
 * @returns {HTMLElement}
 */
export function paged(items, pageSize, render) {
  const rows = make("div", { class: "rows" });
  const buttons = pager(turn);
  let index = 0;

  /** @param {number} step */
  function turn(step) {
    index += step;
    const end = (index + 1) * pageSize;
    fill(rows, render(items.slice(end - pageSize, end)));
    buttons.show(index, end < items.length);
  }

  turn(0);
  return make("div", { class: "stack" }, rows, buttons.element);
}
