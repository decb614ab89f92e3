// `node:http` and `node:https`. Only `fetch` can send requests, but packages often create an agent when they load.

import EventEmitter from "./events.js";

export class Agent extends EventEmitter {
  /** @param {object} [options] */
  constructor(options = {}) {
    super();
    this.options = options;
  }
}
