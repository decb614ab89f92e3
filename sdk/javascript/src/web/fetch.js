// `fetch`. It is made elsewhere, since the files here are not given each other's globals.

export { fetch } from "../fetching.js";
