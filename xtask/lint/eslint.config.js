import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";
import typescript from "typescript-eslint";

export default defineConfig(
  js.configs.recommended,
  { files: ["**/*.{ts,mts,cts,tsx}"], extends: [typescript.configs.recommended] },
  // ESLint's own parser has no decorators.
  { files: ["sdk/templates/**/*.js", "sdk/javascript/test/**/*.js"], languageOptions: { parser: typescript.parser } },
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
);
