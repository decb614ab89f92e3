import { initTRPC } from "@trpc/server";
import { fetchRequestHandler } from "@trpc/server/adapters/fetch";

const t = initTRPC.create();
const router = t.router({ double: t.procedure.input(Number).query(({ input }) => input * 2) });

export const work = "Serve a batch through the fetch adapter";
export const expected = [{ result: { data: 2 } }, { result: { data: 42 } }];

export async function run() {
  const req = new Request(`http://127.0.0.1/trpc/double,double?batch=1&input={"0":1,"1":21}`);
  return (await fetchRequestHandler({ endpoint: "/trpc", req, router })).json();
}
