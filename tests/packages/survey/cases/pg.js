import pg from "pg";

export const work = "Connect to a database";
export const fails = "Socket from node:net is not supported";
export const expected = true;

export async function run(mock) {
  const { hostname, port } = new URL(mock);
  await new pg.Client({ host: hostname, port: Number(port), user: "test" }).connect();
  return true;
}
