// A real Chromium, found on PATH or named by CHROMIUM.

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

const NAMES = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];
/** Without these it looks for updates and more, all over the network. */
const QUIET = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-first-run",
];

/** Where Chromium is; nothing where it is not. */
export function found() {
  if (process.env.CHROMIUM) return process.env.CHROMIUM;
  const places = (process.env.PATH ?? "")
    .split(delimiter)
    .flatMap((directory) => NAMES.map((name) => join(directory, name)));
  return places.find((place) => {
    try {
      accessSync(place, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Why tests leave it out, if they do. */
export const skip = found() ? false : "Chromium is not here: install it, or name it by CHROMIUM";
if (skip) console.error(`tests in a browser are left out: ${skip}`);

/** @param {{ args?: string[] }} options Further flags for Chromium. */
export function start({ args = [] } = {}) {
  return chromium.launch({ executablePath: found(), args: [...QUIET, ...args] });
}
