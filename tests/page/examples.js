// The examples that have a page, and how a visitor uses each.

/** @import { Page } from 'playwright-core' */

/**
 * @typedef {object} Example
 * @property {string} name of its component, and of its workload
 * @property {string[]} flags of its deploy, as its README has them
 * @property {(name: string) => { method: string, path: string }} object the request that makes an object, or reads it
 * @property {(name: string) => string} page the path of the page that shows this object
 * @property {(page: Page, object: string, visitor: string) => Promise<void>} enter readies a page for moves
 * @property {(turn: number) => void} move runs in the page; no two moves have the same turn
 * @property {(visitor: string) => number} count runs in the page: how many moves of a visitor it shows
 * @property {() => string[]} shown runs in the page: what all visitors should see alike
 */

/** @type {Example} */
export const board = {
  name: "board",
  flags: ["--key-from", "query:board,random", "--state-scope", "object", "--read-only", "GET"],
  object: (name) => ({ method: "GET", path: `/w/board/live?board=${name}` }),
  page: (name) => `/w/board/?board=${name}`,
  async enter(page, _object, visitor) {
    await page.getByLabel("Your name").fill(visitor);
    await page.getByRole("button", { name: "Play" }).click();
    await page.getByText("You are playing.").waitFor();
  },
  move(turn) {
    // Nine cells in the middle, so that they burst.
    const at = 18 + (turn % 3) + 8 * (Math.floor(turn / 3) % 3);
    /** @type {HTMLElement} */ (document.querySelectorAll("#cells button")[at]).click();
  },
  count(visitor) {
    const rows = Array.from(document.querySelectorAll("#players li"), (row) => row.textContent ?? "");
    return Number(/(\d+) move/.exec(rows.find((row) => row.startsWith(visitor)) ?? "")?.[1] ?? 0);
  },
  shown: () =>
    Array.from(
      document.querySelectorAll("#cells button, #players li"),
      (part) => `${part.getAttribute("data-seat")} ${part.textContent}`,
    ),
};

/** @type {Example} */
export const booking = {
  name: "booking",
  flags: ["--key-from", "path:1", "--state-scope", "object"],
  object: (name) => ({ method: "PUT", path: `/w/booking/room:harbour:${name}` }),
  page: () => "/w/booking/",
  async enter(page, object, visitor) {
    await page.getByText("All tenants").click();
    await page.locator("select[name=room]").selectOption(object);
    await page.getByText("All tenants").click();
    await page.getByLabel("Your name").fill(visitor);
  },
  move(turn) {
    const form = /** @type {HTMLFormElement} */ (document.forms[0]);
    const day = new Date(Date.UTC(2040, 0, 1 + turn)).toISOString().slice(0, 10);
    [form.begins.value, form.ends.value] = [`${day}T09:00`, `${day}T10:00`];
    form.requestSubmit();
  },
  count: (visitor) =>
    Array.from(document.querySelectorAll("#bookings span")).filter((row) =>
      row.textContent?.endsWith(`held by ${visitor}`),
    ).length,
  shown: () => Array.from(document.querySelectorAll("#bookings span"), (row) => row.textContent ?? ""),
};
