// Types for the polyfills that ship none.

declare module "core-js-pure/actual/url/index.js" {
  type Part = "href" | "origin" | "protocol" | "username" | "password" | "host" | "hostname" | "port" | "pathname" | "search" | "hash";
  const URL: new (url: string, base?: string) => Record<Part, string>;
  export default URL;
}
