import * as v from "valibot";

export const work = "Parse and reject objects";
export const expected = [{ name: "Ada", site: "https://example.com" }, ["min_length", "url"]];

export function run() {
  const user = v.object({ name: v.pipe(v.string(), v.trim(), v.minLength(1)), site: v.pipe(v.string(), v.url()) });
  return [v.parse(user, { name: " Ada ", site: "https://example.com" }), v.safeParse(user, { name: " ", site: "x" }).issues.map(({ type }) => type)];
}
