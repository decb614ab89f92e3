export { decode, encode } from "#engine";
