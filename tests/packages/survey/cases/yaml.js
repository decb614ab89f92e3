import { parse, stringify } from "yaml";

export const work = "Parse anchors and block scalars, serialize";
export const expected = [{ base: { port: 80 }, copy: { port: 80 }, text: "a\nb\n" }, "list:\n  - 1\n  - two\n"];

export const run = () => [parse("base: &b\n  port: 80\ncopy: *b\ntext: |\n  a\n  b\n"), stringify({ list: [1, "two"] })];
