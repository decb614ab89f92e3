// The game. A move puts a dot into a cell, and takes it. Four dots burst into the cells around, and take these, too.

import type { Cell } from "./wire.ts";

const SIDE = 8;
const BURSTS_AT = 4;

export const emptyCells = (): Cell[] => Array.from({ length: SIDE * SIDE }, () => ({ dots: 0, seat: null }));

/** Makes a move, and gives the cells that it has changed. Dots fall off the edge, so each chain of bursts ends. */
export function play(cells: Cell[], seat: number, first: number): [number, Cell][] {
  const changed = new Map<number, Cell>();
  const falling = [first];
  for (const at of falling) {
    const dots = ((cells[at]?.dots ?? 0) + 1) % BURSTS_AT;
    changed.set(at, (cells[at] = { dots, seat: dots === 0 ? null : seat }));
    if (dots === 0) falling.push(...around(at));
  }
  return [...changed];
}

function around(at: number): number[] {
  const sides = [at - SIDE, at + SIDE].filter((other) => other >= 0 && other < SIDE * SIDE);
  if (at % SIDE > 0) sides.push(at - 1);
  if (at % SIDE < SIDE - 1) sides.push(at + 1);
  return sides;
}
