// Gives each workload of an application its own instances of the project's modules, as separate components have. The query of
// a module's URL names its instance. The SDK and npm packages are shared.

const MARK = "?workload=";
const SHARED = ["../bin/", "../src/", "./"].map((path) => new URL(path, import.meta.url).href);

/** @typedef {{ format?: string | null | undefined, source?: unknown }} Loaded */

/** @type {Map<string, Loaded>} A module is transformed once for all of its instances. */
const transformed = new Map();

/** @type {(url: string, instance: string) => string} */
export const instanceUrl = (url, instance) => url + MARK + encodeURIComponent(instance);

/**
 * Resolves an import within the instance of its importer.
 *
 * @param {string} specifier
 * @param {{ parentURL?: string | undefined }} context
 * @param {(specifier: string, context: object) => { url: string }} resolve
 */
export function resolveInstance(specifier, context, resolve) {
  const [parentURL, instance] = context.parentURL?.split(MARK) ?? [];
  if (instance === undefined) return resolve(specifier, context);
  const resolved = resolve(specifier, { ...context, parentURL });
  const { url } = resolved;
  const isShared = !url.startsWith("file:") || url.includes("/node_modules/") || SHARED.some((part) => url.startsWith(part));
  return isShared ? resolved : { ...resolved, url: url + MARK + instance };
}

/**
 * @param {string} url
 * @param {{ importAttributes?: object }} context
 * @param {(url: string) => Loaded} load
 */
export function loadInstance(url, context, load) {
  const [file = url, instance] = url.split(MARK);
  if (instance === undefined) return load(url);
  const name = file + JSON.stringify(context.importAttributes);
  const { format, source } = transformed.get(name) ?? load(file);
  transformed.set(name, { format, source });
  return { format, source, shortCircuit: true };
}
