// The errors of steps, and their form in the journal.

/// <reference lib="es2024.string" />

import { described } from "../described.js";
import { Failure } from "../failure.js";
import { log } from "../log.js";
import { ERROR_CHARACTERS_MAX } from "./limits.js";

/** A step has failed permanently. Only stored text goes into it, so it is the same in every replay. */
export class StepError extends Error {
  /** @param {import("./journal.js").StepRecord} step */
  constructor({ name, status, error = status, code = "failed", cause }) {
    super(`${failureOf(name)}${error}`, cause && { cause: Object.assign(new Error(cause.message), cause) });
    this.name = "StepError";
    this.step = name;
    this.reason = error;
    this.code = code;
  }
}

/** @type {(step: string) => string} Returns the start of a `StepError`'s message. */
export const failureOf = (step) => `step "${step}" failed: `;

/**
 * Returns the stored form of a `StepError`'s cause.
 *
 * @param {unknown} error
 */
export function causeOf(error) {
  const { name = "Error", message = error, code } = Object(error);
  return { name: errorText(name), message: errorText(message), ...(typeof code === "string" && { code: errorText(code) }) };
}

/**
 * Returns whether an error rejects the run's request, and so is not an error of the version.
 *
 * @param {unknown} error
 */
export function isRejection(error) {
  const code = error instanceof StepError ? error.code : error instanceof Failure ? error.tag : "";
  return ["invalid", "not-found", "conflict"].includes(code);
}

/**
 * Returns the text that the journal stores for a thrown value, or for the reason of a cancellation.
 *
 * @param {unknown} error
 */
export function errorText(error) {
  let text;
  try {
    text = error instanceof Error || typeof error !== "object" ? String(error) : JSON.stringify(error);
  } catch {
    text = "an object that cannot be serialized";
  }
  // The cut can split a surrogate pair, which other JSON parsers would reject.
  return text.slice(0, ERROR_CHARACTERS_MAX).toWellFormed();
}

/**
 * Logs an error with its stack and causes, which the journal does not store.
 *
 * @param {string} subject
 * @param {unknown} error
 */
export function logFailure(subject, error) {
  log.warn?.(`${subject} failed: ${described(error)}`, "workflow");
}

/**
 * Returns whether a retry would fail again. A query that failed or timed out is the only `Failure` that may not.
 *
 * @param {unknown} error
 */
export function isPermanent(error) {
  return error instanceof Failure && !(error.name === "AskError" && Object(error).code === "failed");
}

/**
 * Returns an error and its causes. API clients wrap the host's errors in their own.
 *
 * @param {unknown} error
 */
export function chainOf(error) {
  const chain = new Set([error]);
  for (const link of chain) if (link instanceof Error) chain.add(link.cause);
  return [...chain];
}
