import sanitize from "sanitize-html";

export const work = "Remove scripts, handlers and styles";
export const expected = `<p style="color:red">hi</p>`;

export function run() {
  const options = { allowedAttributes: { p: ["style"] }, allowedStyles: { p: { color: [/^red$/] } } };
  return sanitize(`<p onclick="x()" style="color:red;top:0">hi<script>x()</script></p>`, options);
}
