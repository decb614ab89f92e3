import { marked } from "marked";

export const work = "Render Markdown";
export const expected = `<h1>Grüße</h1>\n<ul>\n<li><strong>a</strong> <a href="/c">b</a></li>\n</ul>\n`;

export const run = () => marked.parse("# Grüße\n\n- **a** [b](/c)");
