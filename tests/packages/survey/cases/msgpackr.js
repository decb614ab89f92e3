import { pack, unpack } from "msgpackr";

const value = { text: "Grüße 👋".repeat(20), list: [1, -2.5, null], date: new Date(0) };

export const work = "Encode and decode";
export const expected = [[146, 1, 161, 97], value];

export const run = () => [[...pack([1, "a"])], unpack(pack(value))];
