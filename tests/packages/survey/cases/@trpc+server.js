import { initTRPC } from "@trpc/server";
import { fetchRequestHandler } from "@trpc/server/adapters/fetch";

const t = initTRPC.create();
const router = t.router({ double: t.procedure.input(Number).query(({ input }) => input * 2), fail: t.procedure.query(() => Promise.reject(new Error("no"))) });

export const work = "Serve batches through the fetch adapter, and fail a mixed one";
export const expected = [[{ result: { data: 2 } }, { result: { data: 42 } }], 207, 500];

export async function run() {
  const batch = (names, options) => fetchRequestHandler({ endpoint: "/trpc", req: new Request(`http://127.0.0.1/trpc/${names}?batch=1&input={"0":1,"1":21}`), router, ...options });
  const responseMeta = ({ errors }) => (errors.length > 0 ? { status: 500 } : {});
  return [await (await batch("double,double")).json(), (await batch("double,fail")).status, (await batch("double,fail", { responseMeta })).status];
}
