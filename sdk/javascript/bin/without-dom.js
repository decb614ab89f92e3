// Some packages, such as the AWS SDK, replace their own XML parser with the browser's `DOMParser` in their browser build.
// A component has no DOM, so this plugin keeps the file that would have been replaced.

/// <reference types="node" />

import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";

/** @type {import("esbuild").Plugin} */
export const withoutDom = {
  name: "without-dom",
  setup({ onLoad }) {
    onLoad({ filter: /node_modules[\\/].*[.-]browser\.[cm]?js$/ }, async ({ path }) => {
      const portable = path.replace(/[.-]browser(?=\.\w+$)/, "");
      if (!existsSync(portable) || !(await readFile(path, "utf8")).includes("new DOMParser")) return undefined;
      return { contents: await readFile(portable, "utf8") };
    });
  },
};
