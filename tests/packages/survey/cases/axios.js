import axios from "axios";

export const work = "POST JSON with a timeout, handle a 404";
export const expected = [{ method: "POST", path: "/echo?a=1", body: `{"name":"Ada"}` }, 404];

export async function run(mock) {
  const client = axios.create({ baseURL: mock, timeout: 20_000 });
  const { data } = await client.post("/echo", { name: "Ada" }, { params: { a: 1 } });
  return [data, await client.get("/missing").catch((error) => error.response.status)];
}
