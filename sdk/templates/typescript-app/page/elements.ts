// Access to the elements of index.html.

import { CallError } from "@shardloom/client";

export function element<T extends HTMLElement>(id: string): T {
  return document.getElementById(id) as T;
}

export function showStatus(text: string): void {
  element("status").textContent = text;
}

/** Without an argument, clears the last error. */
export function showError(error?: Error): void {
  element("error").textContent = error instanceof CallError ? error.detail : (error?.message ?? "");
}
