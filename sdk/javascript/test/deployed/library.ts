// Tells what the standard library says, each method of one thing.

import { config, json, methods } from "@shardloom/guest";

import { evaluate } from "../intl/evaluate.js";
import { surrogates } from "./surrogates.ts";

const TONE = process.env.TONE;
const COLOUR = config("COLOUR");
const euros = new Intl.NumberFormat("de-DE", { style: "currency", currency: "EUR" });
const NAMES = ["Zoe", "Ärzte", "adam", "Øre", "Straße", "Strasse", "file10", "file9", "李"];
const SUMMER = Date.UTC(2031, 6, 1, 22, 30);

function refusal(work: () => unknown): string {
  try {
    return `it says ${work()}`;
  } catch (error) {
    return error.message;
  }
}

export const handler = methods({
  settings: () => json([TONE, COLOUR, process.env.MISSING ?? null, { ...process.env }]),
  money: () => json([euros.format(1234.5), (1234567.891).toLocaleString(), (-1.005).toLocaleString("en-US", { style: "currency", currency: "USD" })]),
  order: () => json([NAMES.toSorted((one, other) => one.localeCompare(other)), NAMES.toSorted(new Intl.Collator("sv", { numeric: true }).compare)]),
  dates: () => {
    const date = new Date(SUMMER);
    const berlin = date.toLocaleString("de-DE", { dateStyle: "full", timeStyle: "long", timeZone: "Europe/Berlin" });
    return json([berlin, date.toLocaleString(), date.getHours(), String(date), new Date(2031, 0, 1).toISOString()]);
  },
  intl: (request) => json(JSON.parse(request.text()).map(evaluate)),
  ...surrogates,
  clock: () => json(performance.now() >= 0 && Math.abs(performance.timeOrigin + performance.now() - Date.now()) < 1000),
  absent: (request) => json([typeof WebAssembly, typeof Intl.Segmenter, refusal(() => (1.5).toLocaleString(request.text()))]),
});
