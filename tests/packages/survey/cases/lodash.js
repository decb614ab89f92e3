import _ from "lodash";

export const work = "Group, merge, clone, compile a template, debounce";
export const expected = [{ 1: [1.2, 1.9], 2: [2.5] }, { a: { b: 1, c: 2 } }, true, "Hi &lt;Ada&gt;", "last"];

export async function run() {
  const nested = { map: new Map([[1, new Date(0)]]) };
  const debounced = await new Promise((resolve) => ["first", "last"].forEach(_.debounce(resolve, 5)));
  const merged = _.merge({ a: { b: 1 } }, { a: { c: 2 } });
  return [_.groupBy([1.2, 2.5, 1.9], Math.floor), merged, _.isEqual(_.cloneDeep(nested), nested), _.template("Hi <%- name %>")({ name: "<Ada>" }), debounced];
}
