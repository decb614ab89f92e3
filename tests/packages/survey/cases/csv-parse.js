import { Readable } from "node:stream";

import { parse } from "csv-parse";

export const work = "Parse chunks through a Node.js stream";
export const expected = [{ name: "Ada", city: "Köln, DE" }];

export const run = () => Readable.from(["name,ci", `ty\nAda,"Köln, DE"\n`]).pipe(parse({ columns: true })).toArray();
