export { default } from "../sql/notes.js";
