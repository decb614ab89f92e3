// The type of what `with { type: "text" }` imports: the build puts such files into the component.

declare module "*.html" {
  const text: string;
  export default text;
}
declare module "*.css" {
  const text: string;
  export default text;
}
