import { z } from "zod";

export const work = "Parse and reject objects, emit JSON Schema";
export const expected = [{ email: "ada@example.com", tags: [], age: 36 }, ["email", "age"], "object"];

export function run() {
  const user = z.object({ email: z.email(), tags: z.array(z.string()).default([]), age: z.coerce.number().int() });
  const issues = user.safeParse({ email: "ada", age: 1.5 }).error.issues.map(({ path }) => path[0]);
  return [user.parse({ email: "ada@example.com", age: "36" }), issues, z.toJSONSchema(user).type];
}
