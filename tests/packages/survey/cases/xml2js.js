import { Builder, parseStringPromise } from "xml2js";

export const work = "Parse and build XML";
export const expected = [{ a: { $: { id: "1" }, b: ["x & y"] } }, "<a>1</a>"];

export const run = async () => [await parseStringPromise(`<a id="1"><b>x &amp; y</b></a>`), new Builder({ headless: true }).buildObject({ a: 1 })];
