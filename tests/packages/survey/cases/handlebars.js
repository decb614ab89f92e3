import Handlebars from "handlebars";

export const work = "Compile and render a template with a helper";
export const expected = "A;&lt;B&gt;;";

export function run() {
  Handlebars.registerHelper("upper", (text) => text.toUpperCase());
  return Handlebars.compile("{{#each items}}{{upper this}};{{/each}}")({ items: ["a", "<b>"] });
}
