// Where errors were made, in the files that people write: QuickJS tells places in the bundle. The build puts it beside that.

/** Numbers of one range: its first line and column in the bundle, then its file and line. */
export const WIDTH = 4;

/** More than a line has. */
const COLUMNS = 2 ** 24;

/**
 * Has stacks tell files and lines. `ranges` has `WIDTH` numbers for each part of the bundle that is of one line, in order;
 * a file is a place in `files`, and null there has its calls left out. Each number is written as its difference from the
 * same number of the previous range, followed by a comma.
 */
export function tellPlaces(files, ranges) {
  let count = 0;
  for (let end = 0; (end = ranges.indexOf(",", end) + 1) > 0; ) count++;
  const table = new Uint32Array(count);
  for (let at = 0, start = 0; at < count; at++) {
    const end = ranges.indexOf(",", start);
    table[at] = (table[at - WIDTH] ?? 0) + Number(ranges.slice(start, end));
    start = end + 1;
  }
  Error.prepareStackTrace = (_, calls) => {
    let stack = "";
    for (const call of calls) {
      const at = call.isNative() ? "native" : placeOf(call.getLineNumber(), call.getColumnNumber());
      if (at !== null) stack += `    at ${call.getFunctionName() ?? "<anonymous>"} (${at})\n`;
    }
    return stack;
  };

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
}
