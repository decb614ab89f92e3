// What the board and its page say to each other, as JSON. A socket has no topics, so each message names its kind.

/** A cell with its dots, and the seat that has put the last one there. An empty cell is nobody's. */
export type Cell = { dots: number; seat: number | null };
/** What everybody may know of whoever has a seat. */
export type Player = { name: string; isHere: boolean; moves: number };
export type View = { cells: Cell[]; players: Player[] };

/** Moves are numbered by seat, so that one which comes twice counts once. */
export type Move = { kind: "move"; number: number; cell: number };
/** From a player. `ticket` is that of an earlier `joined`. */
export type Said = { kind: "join"; name: string; ticket?: string } | Move;

/** To players and spectators: first the state, then the events. */
export type News =
  | ({ kind: "state" } & View)
  | { kind: "seated"; seat: number; player: Player }
  | { kind: "moved"; seat: number; changed: [number, Cell][] };

/** To one player alone. */
export type Reply = { kind: "joined"; seat: number; ticket: string; moves: number } | { kind: "refused"; why: string };
