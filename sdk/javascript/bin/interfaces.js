// The host's interfaces in a bundle. Their integers of 64 bits are numbers, as `src/world.d.ts` says; QuickJS has BigInts for them.

const NAMESPACE = "with-numbers";
const SHARED = "const wide = (number) => BigInt(Math.trunc(number) || 0), narrow = (value) => (value === null ? null : Number(value));";

const ATOMICS = "export const increment = (bucket, key, delta) => narrow(host.increment(bucket, key, wide(delta)));";
const RANDOM = `export const getRandomBytes = (length) => host.getRandomBytes(wide(length));
  export const getRandomU64 = () => narrow(host.getRandomU64());`;
/** The functions that have such integers, by interface. */
const WITH_NUMBERS = {
  "shardloom:shard/expiry@0.1.0": "export const set = (bucket, key, value, after) => host.set(bucket, key, value, wide(after));",
  "shardloom:shard/shard-info@0.1.0": `export function current() {
    const place = host.current();
    return { ...place, epoch: narrow(place.epoch), version: narrow(place.version) };
  }`,
  "shardloom:shard/timers@0.1.0": `export const set = (name, { tag, val }, method, body) => host.set(name, { tag, val: wide(val) }, method, body);
    export const cancel = (name) => host.cancel(name);
    export const list = (after, limit) => host.list(after, limit).map((one) => ({ ...one, dueAt: narrow(one.dueAt), every: narrow(one.every) }));`,
  "wasi:keyvalue/atomics@0.2.0-draft": ATOMICS,
  "wasi:keyvalue/atomics@0.2.0-draft2": `${ATOMICS}
    export const swap = (cas, value) => host.swap(cas, value);
    export { Cas } from "wasi:keyvalue/atomics@0.2.0-draft2";`,
  "wasi:random/random@0.2.0": RANDOM,
  "wasi:random/random@0.3.0": RANDOM,
};

/** Resolves them for esbuild; `renamed(name, importer)` says which one is meant. One that nothing is taken from is not in the component. */
export function interfaces(renamed = (name) => name) {
  return {
    name: "interfaces",
    setup({ onResolve, onLoad }) {
      onResolve({ filter: /^(wasi|shardloom):/ }, ({ path: name, importer, namespace }) => {
        const path = namespace === NAMESPACE ? name : renamed(name, importer);
        if (namespace !== NAMESPACE && path in WITH_NUMBERS) return { path, sideEffects: false, namespace: NAMESPACE };
        return { path, sideEffects: false, external: true };
      });
      onLoad({ filter: /./, namespace: NAMESPACE }, ({ path }) => ({ contents: `import * as host from "${path}";\n${SHARED}\n${WITH_NUMBERS[path]}` }));
    },
  };
}

/** Whether a source of a bundle's map is one of these modules. */
export const isInterface = (source) => source.startsWith(`${NAMESPACE}:`);
