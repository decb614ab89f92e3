import { enablePatches, produceWithPatches } from "immer";

enablePatches();

export const work = "Produce a new state with patches";
export const expected = [{ list: [1] }, { list: [1, 2] }, [{ op: "add", path: ["list", 1], value: 2 }]];

export function run() {
  const before = { list: [1] };
  const [after, patches] = produceWithPatches(before, (draft) => void draft.list.push(2));
  return [before, after, patches];
}
