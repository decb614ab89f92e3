// A user's password hash, sessions and preferences. Each key is a user name.

import { call, Conflict, Durable, Failed, internal, Invalid, query } from "@shardloom/guest";

import type { PasswordHash } from "../password.ts";

/** After this many failed logins, the account accepts none for a minute. */
const ATTEMPTS_MAX = 10;

export interface Preferences {
  locale: string;
  timeZone: string;
}

export default class Account extends Durable {
  @call register(password: PasswordHash, preferences: Partial<Preferences>): void {
    if (this.state.has("password")) throw new Conflict("This name is taken.");
    this.state.set("password", password);
    this.setPreferences(preferences);
  }

  @call setPreferences({ locale = "en-US", timeZone = "UTC" }: Partial<Preferences>): void {
    try {
      new Intl.DateTimeFormat(String(locale), { timeZone: String(timeZone) });
    } catch (error) {
      throw error instanceof RangeError ? new Invalid("The locale or the time zone is unknown.") : error;
    }
    this.state.set("preferences", { locale: String(locale), timeZone: String(timeZone) });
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
    this.state.set(`session/${id}`, true, { ttl: `${seconds}s` });
  }

  @call endSession(id: string): void {
    this.state.delete(`session/${id}`);
  }

  /** Returns the user's preferences, or null if the session has ended. */
  @query session(id: string): Preferences | null {
    return this.state.has(`session/${id}`) ? this.state.get<Preferences>("preferences")! : null;
  }

  @query exists(): boolean {
    return this.state.has("password");
  }

  @query orgs(): string[] {
    return this.state.list("org/").map(([key]) => key.slice("org/".length));
  }

  /** The sender is the organisation, which decides who its members are. This copy is only for the menu. */
  @internal setMembership(isMember: boolean): void {
    const key = `org/${this.sender!.key}`;
    if (isMember) this.state.set(key, true);
    else this.state.delete(key);
  }
}
