import { v4, v5, v7, version } from "uuid";

export const work = "Generate versions 4, 5 and 7";
export const expected = [4, "2ed6657d-e927-568b-95e1-2665a8aea6a2", 7, false];

export const run = () => [version(v4()), v5("www.example.com", v5.DNS), version(v7()), v4() === v4()];
