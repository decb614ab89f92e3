/** The host's formatters, as documented in `wit/intl.wit`. An error has an `IntlError` as its `payload`. */
declare module "shardloom:shard/intl@0.1.0" {
  export type IntlError = { tag: "range-error" | "type-error"; val: string };
  export type Service = "collator" | "date-time-format" | "list-format" | "number-format" | "plural-rules" | "relative-time-format";
  export type Pair = [string, string];
  export type Formatter = { service: Service; locales: string[]; options: Pair[] };

  export function supportedLocales(locales: string[]): string[];
  export function resolvedOptions(formatter: Formatter): Pair[];
  export function format(formatter: Formatter, values: string[]): Pair[];
}
