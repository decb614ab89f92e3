// Password hashes with PBKDF2-HMAC-SHA256, which the node computes natively.

import { randomHex, toHex } from "./hex.ts";

/** OWASP's recommendation. Each hash stores its own count, so you can raise this later. */
const ITERATIONS = 600_000;

export interface PasswordHash {
  iterations: number;
  salt: string;
  hash: string;
}

export async function hashPassword(password: string): Promise<PasswordHash> {
  const salt = randomHex(16);
  return { iterations: ITERATIONS, salt, hash: await derive(password, salt, ITERATIONS) };
}

export async function verifyPassword(password: string, { iterations, salt, hash }: PasswordHash): Promise<boolean> {
  // The comparison's timing reveals nothing useful, because clients do not know the salt.
  return (await derive(password, salt, iterations)) === hash;
}

async function derive(password: string, salt: string, iterations: number): Promise<string> {
  const encoder = new TextEncoder();
  const key = await crypto.subtle.importKey("raw", encoder.encode(password.normalize()), "PBKDF2", false, ["deriveBits"]);
  return toHex(await crypto.subtle.deriveBits({ name: "PBKDF2", hash: "SHA-256", salt: encoder.encode(salt), iterations }, key, 256));
}
