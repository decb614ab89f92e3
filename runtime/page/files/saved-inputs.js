// Filters and typed text, which outlast a change of view. They can contain keys, so they stay in memory.

/** @type {Map<string, unknown>} */
const saved = new Map();

/**
 * Returns the object that was saved under `id`, or saves and returns `initial`. Change it in place.
 *
 * @template {object} T
 * @param {string} id
 * @param {T} initial
 * @returns {T}
 */
export function savedState(id, initial) {
  if (!saved.has(id)) saved.set(id, initial);
  return /** @type {T} */ (saved.get(id));
}

/**
 * Restores the values of inputs, and saves their changes.
 *
 * @param {string} scope distinguishes inputs with the same `id`, such as those of two workloads
 * @param {...(HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement)} inputs
 */
export function saveInputs(scope, ...inputs) {
  for (const input of inputs) {
    const state = savedState(`${input.id} ${scope}`, { value: input.value });
    input.value = state.value;
    input.addEventListener("input", () => (state.value = input.value));
  }
}

export function forgetInputs() {
  saved.clear();
}
