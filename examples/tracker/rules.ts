// The rules that the gateway and the classes share.

import { Invalid } from "@shardloom/guest";

/** The names of users, organisations and projects. They contain no slash, so the key `ORG/PROJECT` is unambiguous. */
export const NAME = /^[a-z0-9-]{1,32}$/;

export function checkName(name: unknown, subject: string): string {
  if (typeof name !== "string" || !NAME.test(name)) throw new Invalid(`${subject} must have 1 to 32 lowercase letters, digits or hyphens.`);
  return name;
}

export function checkText(text: unknown, subject: string, min: number, max: number): string {
  if (typeof text !== "string" || text.trim().length < min || text.length > max) throw new Invalid(`${subject} must have ${min} to ${max} characters.`);
  return text;
}

/** Returns the user for whom the gateway has made a call, or an empty string. */
export function userOf(caller: string | undefined): string {
  return caller?.match(/^gateway:[^/]+\/(.+)$/)?.[1] ?? "";
}
