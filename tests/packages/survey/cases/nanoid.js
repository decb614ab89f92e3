import { customAlphabet, nanoid } from "nanoid";

export const work = "Generate IDs";
export const expected = [21, true, false];

export const run = () => [nanoid().length, /^[ab]{9}$/.test(customAlphabet("ab", 9)()), nanoid() === nanoid()];
