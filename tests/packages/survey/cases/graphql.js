import { buildSchema, graphql } from "graphql";

const schema = buildSchema("type User { name: String! } type Query { user(id: ID!): User }");

export const work = "Validate and execute queries with async resolvers";
export const expected = [{ data: { user: { name: "user 7" } } }, 1];

export async function run() {
  const execute = (source) => graphql({ schema, source, rootValue: { user: async ({ id }) => ({ name: `user ${id}` }) } });
  return [await execute("{ user(id: 7) { name } }"), (await execute("{ user(id: 7) { age } }")).errors.length];
}
