// Explains why a handler cannot import a WebAssembly module.

/** @type {import("esbuild").Plugin} */
export const wasmFiles = {
  name: "wasm-files",
  setup({ onLoad }) {
    onLoad({ filter: /\.wasm$/, namespace: "file" }, ({ path, with: attributes }) => {
      // With a type, the file is only data.
      if (attributes.type !== undefined) return undefined;
      const advice = "use a pure JavaScript build of the package, or deploy that code as a workload of its own";
      return { errors: [{ text: `cannot import ${path}, because the JavaScript engine has no WebAssembly: ${advice}` }] };
    });
  },
};
