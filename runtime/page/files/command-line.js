// Formats CLI commands whose arguments are user data.

import { quoted } from "./words.js";

/**
 * Returns a command for a shell. An argument that starts with a dash is protected from being parsed as an option,
 * which quoting alone does not prevent.
 *
 * @param {string} subcommand
 * @param {string[]} operands
 * @param {Record<string, string | number>} [options] values by option name, without the dashes
 * @returns {string}
 */
export function commandLine(subcommand, operands, options = {}) {
  const flags = Object.entries(options).map(([name, value]) => {
    const text = String(value);
    return `--${name}${text.startsWith("-") ? "=" : " "}${quoted(text)}`;
  });
  const values = operands.map(quoted);
  const needsSeparator = operands.some((operand) => operand.startsWith("-"));
  const words = needsSeparator ? [...flags, "--", ...values] : [...values, ...flags];
  return ["shardloom", subcommand, ...words].join(" ");
}
