// Puts a script into the engine: runs its top-level code in Node.js, and links the engine's memory into a component.
// The sources of both WebAssembly modules are in `sdk/engine` of the repository.

/// <reference types="node" />

import { createHash, randomFillSync } from "node:crypto";
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";

const SDK = fileURLToPath(new URL("..", import.meta.url));
/** The interfaces that only this SDK needs, by the package that they belong to. */
const OWN_WIT = {
  "wasi-cli": ["exit.wit", "stderr.wit"],
  "wasi-clocks-0.2": ["wall-clock.wit"],
  "wasi-clocks-0.3": ["monotonic-clock.wit"],
  "wasi-http-0.3": ["client.wit"],
};
const WALL_CLOCK = 0;

// Optimising the two modules takes four times as long as a usual build runs them.
setFlagsFromString("--no-wasm-dynamic-tiering --no-wasm-tier-up");

/** TypeScript declares it only together with the DOM. */
const { Instance, Module } = Reflect.get(globalThis, "WebAssembly");

/** @type {Map<string, unknown>} */
const modules = new Map();

/** An instance of the engine or the linker. Each of their steps takes inputs, and returns an output or fails. */
class Tool {
  /**
   * @param {string} name
   * @param {object} [imports]
   */
  constructor(name, imports) {
    const module = modules.get(name) ?? new Module(bytesOf(name));
    modules.set(name, module);
    /** @type {Record<string, any>} */
    this.exports = new Instance(module, imports).exports;
  }

  get memory() {
    return Buffer.from(this.exports.memory.buffer);
  }

  /**
   * @param {string} step
   * @param {Uint8Array[]} inputs
   */
  run(step, ...inputs) {
    for (const input of inputs) {
      const address = this.exports.input(input.length);
      this.memory.set(input, address);
    }
    const hasSucceeded = this.exports[step]();
    const address = this.exports.output_address();
    const output = Buffer.from(this.memory.subarray(address, address + this.exports.output_length()));
    if (!hasSucceeded) throw new Error(output.toString());
    return output;
  }
}

/**
 * The files do not end in `.wasm`, which projects ignore in version control.
 *
 * @param {string} name
 */
const bytesOf = (name) => readFileSync(join(SDK, "engine", `${name}.bin`));

/**
 * Returns the files of each WIT package.
 *
 * @param {string} wit
 */
function packagesIn(wit) {
  /** @param {string} directory */
  const filesIn = (directory) => readdirSync(directory).filter((name) => name.endsWith(".wit")).map((name) => join(directory, name));
  const paths = new Map([["", filesIn(wit)]]);
  for (const entry of readdirSync(join(wit, "deps"), { withFileTypes: true })) {
    if (entry.isDirectory()) paths.set(entry.name, filesIn(join(wit, "deps", entry.name)));
  }
  for (const [name, files] of Object.entries(OWN_WIT)) {
    paths.set(name, [...(paths.get(name) ?? []), ...files.map((file) => join(SDK, "wit", file))]);
  }
  return Array.from(paths.values(), (files) => Object.fromEntries(files.map((path) => [path, readFileSync(path, "utf8")])));
}

/**
 * @param {Uint8Array} description
 * @param {Uint8Array} seed
 */
function startEngine(description, seed) {
  // The clocks stand at zero until the program runs, so that a build is reproducible unless the program reads them.
  let hasClocks = false;
  /** @type {Tool} */
  const engine = new Tool("quickjs", {
    glue: {
      call() {
        throw new Error("top-level code cannot call the host");
      },
      /** @param {number} clock */
      now: (clock) => (hasClocks && clock === WALL_CLOCK ? BigInt(Date.now()) * 1_000_000n : 0n),
      /** @type {(address: number, length: number) => void} */
      build_entropy: (address, length) => void randomFillSync(engine.memory, address, length),
    },
  });
  engine.run("initialize", description, seed);
  hasClocks = true;
  return engine;
}

/**
 * @typedef {object} Program
 * @property {string} script An ES module.
 * @property {string} world The items of its world, in WIT.
 * @property {string[]} [imports] The interfaces that the script imports.
 * @property {Uint8Array} [input] The result of `takeBuildInput`.
 */

/**
 * Returns the component, and the text that the script has passed to `setBuildOutput`.
 *
 * @param {Program} program
 * @param {string} wit The directory of Shardloom's WIT package.
 */
export function componentize({ script, world, imports = [], input = new Uint8Array() }, wit) {
  const linker = new Tool("linker");
  const items = [...imports.map((name) => `import ${name};`), world].join("\n");
  const request = { world: `package shardloom:component;\nworld component {\n${items}\n}\n`, modules: imports, packages: packagesIn(wit) };
  const description = linker.run("describe", Buffer.from(JSON.stringify(request)));
  // Callers who lack the source cannot predict collisions in the engine's hash tables.
  const seed = createHash("sha512").update(script).digest();
  const bytecode = startEngine(description, seed).run("compile", Buffer.from(`${script}\0`));

  const engine = startEngine(description, seed);
  const output = engine.run("evaluate", input, bytecode).toString();
  engine.exports.freeze();
  const memory = engine.memory.fill(0, 0, engine.exports.stack_bytes());
  return { component: linker.run("link", bytesOf("quickjs"), memory), output };
}
