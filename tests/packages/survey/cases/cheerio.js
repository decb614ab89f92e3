import { load } from "cheerio";

export const work = "Parse, query and modify HTML";
export const expected = [["a & b", "c"], `<li class="last">c</li>`];

export function run() {
  const $ = load("<ul><li>a &amp; b<li>c</ul>");
  return [$("li").toArray().map((item) => $(item).text()), $.html($("li:last-child").addClass("last"))];
}
