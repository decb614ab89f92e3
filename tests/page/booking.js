// Drives the page of `examples/booking`. `hold` and `countHolds` run in the page.

import { FIRST_ORIGIN, Nodes, PATIENT_DEPLOYS, example } from "./nodes.js";

export const PAGE_PATH = "/w/booking/";

/** Starts three nodes that accept calls from the first node's pages, and deploys the example. */
export async function startBooking() {
  const nodes = await Nodes.start(3, ["--origin", FIRST_ORIGIN, ...PATIENT_DEPLOYS]);
  try {
    await nodes.command("deploy", example("booking"));
    return nodes;
  } catch (error) {
    await nodes.end();
    throw error;
  }
}

/**
 * Holds a slot.
 * @param {number} turn Each turn has a different day.
 */
export function hold(turn) {
  const form = /** @type {HTMLFormElement} */ (document.forms[0]);
  const day = new Date(Date.UTC(2040, 0, 1 + turn)).toISOString().slice(0, 10);
  [form.begins.value, form.ends.value] = [`${day}T09:00`, `${day}T10:00`];
  form.requestSubmit();
}

/** @param {string} visitor */
export function countHolds(visitor) {
  const rows = Array.from(document.querySelectorAll("#bookings span"));
  return rows.filter((row) => row.textContent?.endsWith(`held by ${visitor}`)).length;
}
