// `cloudflare:workers`. Importing any other name fails the build.

import { unsupportedFunction } from "../unsupported.js";

export { env, exports } from "../bindings.js";
export { waitUntil } from "../request-scope.js";

class Entrypoint {
  /**
   * @param {unknown} ctx
   * @param {unknown} env
   */
  constructor(ctx, env) {
    this.ctx = ctx;
    this.env = env;
  }
}

export class DurableObject extends Entrypoint {}

export class WorkerEntrypoint extends Entrypoint {}

/** Libraries extend this class when they load. Sending an instance fails with an error that has this tag. */
export class RpcTarget {
  get [Symbol.toStringTag]() {
    return "RpcTarget";
  }
}

export const RpcStub = unsupportedFunction("RpcStub");
export const WorkflowEntrypoint = unsupportedFunction("Cloudflare Workflows");
