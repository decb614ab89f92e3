import ky from "ky";

export const work = "PUT JSON, retry after a 503";
export const expected = { method: "PUT", path: "/flaky", body: `{"name":"Ada"}` };

export const run = (mock) => ky.put(`${mock}/flaky`, { json: { name: "Ada" } }).json();
