// Access to the elements of index.html.

import { CallError } from "@shardloom/client";

export function element<T extends HTMLElement>(id: string): T {
  return document.getElementById(id) as T;
}

export function showError(error: Error): void {
  element("error").textContent = error instanceof CallError ? error.detail : error.message;
}
