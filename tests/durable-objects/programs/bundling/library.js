// Has the same names as `worker.js`, so that a bundler must rename one of each.

export class NotFound extends Error {
  name = this.constructor.name;
}

export function parse() {}

export const format = () => {};

export class Room {}

export default function () {}
