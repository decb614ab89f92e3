// A user's password hash and sessions. Each key is a user name. Browsers cannot call these methods; the gateway does.

import { call, Conflict, Durable, Failed, query } from "@shardloom/guest";

import type { PasswordHash } from "../password.ts";
import type Room from "../room/handler.ts";

/** After this many failed logins, the account accepts none for a minute. */
const ATTEMPTS_MAX = 10;
/** Limits the messages that one logout sends. */
const SESSION_ROOMS_MAX = 100;

export default class Account extends Durable {
  @call register(password: PasswordHash): void {
    if (this.state.has("password")) throw new Conflict("This name is taken.");
    this.state.set("password", password);
  }

  /** Counts an attempt, and returns the hash to check it against. Returns null for an unknown user. */
  @call attemptLogin(): PasswordHash | null {
    const password = this.state.get<PasswordHash>("password");
    if (!password) return null;
    const attempts = this.state.get<number>("attempts") ?? 0;
    if (attempts >= ATTEMPTS_MAX) throw new Failed("Too many attempts. Try again in a minute.");
    this.state.set("attempts", attempts + 1, { ttl: "1m" });
    return password;
  }

  @call startSession(id: string, seconds: number): void {
    this.state.delete("attempts");
    this.state.set(`session/${id}`, []);
    this.timer(id, `${seconds}s`).endSession(id);
  }

  @query hasSession(id: string): boolean {
    return this.state.has(`session/${id}`);
  }

  /** Records a room in which the session may have a socket. */
  @call enterRoom(id: string, room: string): void {
    const rooms = this.state.get<string[]>(`session/${id}`);
    if (!rooms) throw new Failed("The session has ended.");
    if (rooms.includes(room)) return;
    if (rooms.length >= SESSION_ROOMS_MAX) throw new Failed("Log in again to enter more rooms.");
    this.state.set(`session/${id}`, [...rooms, room]);
  }

  /** The messages commit with the deletion, so no failure can leave the session's sockets open. */
  @call endSession(id: string): void {
    const rooms = this.state.get<string[]>(`session/${id}`);
    if (!rooms) return;
    for (const room of rooms) this.send<Room>("room", room).closeSession(id);
    this.state.delete(`session/${id}`);
    this.timers.cancel(id);
  }
}
