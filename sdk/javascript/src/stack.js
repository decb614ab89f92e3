// Formats `error.stack` as V8 does, with the files and lines of the sources instead of places in the bundle.

import { decode, takeBuildInput } from "#engine";

/** The numbers of one range of the bundle: its first line and column, and its file and line. `bin/places.js` writes them. */
const WIDTH = 4;

/** More than a line has. */
const COLUMNS = 2 ** 24;

// The input has the length of the table, the table, and the names of the files as JSON. A file that is null is hidden.
const { buffer } = takeBuildInput();
const table = new Uint32Array(buffer, 4, new Uint32Array(buffer, 0, 1)[0]);
const files = JSON.parse(decode(new Uint8Array(buffer, 4 + table.byteLength)));

const { toString } = Error.prototype;

Error.prepareStackTrace = (error, calls) => {
  let stack = headingOf(error);
  for (const call of calls) {
    const at = call.isNative() ? "native" : placeOf(call.getLineNumber(), call.getColumnNumber());
    if (at !== null) stack += `\n    at ${call.getFunctionName() ?? "<anonymous>"} (${at})`;
  }
  return stack;
};

// The engine's setter accepts only strings, and makes the property enumerable.
Object.defineProperty(Error.prototype, "stack", {
  set(value) {
    Object.defineProperty(this, "stack", { value, configurable: true, writable: true });
  },
});

/** A getter of a subclass can throw, because its constructor has not run yet. */
function headingOf(error) {
  try {
    return toString.call(error);
  } catch {
    return "Error";
  }
}

/** Refusals are errors, too, and are made at the same places again and again. */
const found = new Map();

function placeOf(line, column) {
  const name = line * COLUMNS + column;
  let place = found.get(name);
  if (place === undefined) found.set(name, (place = search(line, column)));
  return place;
}

/** The last range that begins at the place or before it has it. */
function search(line, column) {
  let [from, to] = [0, table.length / WIDTH];
  while (from < to) {
    const middle = (from + to) >> 1;
    const at = middle * WIDTH;
    if (table[at] < line || (table[at] === line && table[at + 1] <= column)) from = middle + 1;
    else to = middle;
  }
  if (from === 0) return null;
  const at = (from - 1) * WIDTH;
  const file = files[table[at + 2]];
  return file === null ? null : `${file}:${table[at + 3]}`;
}
