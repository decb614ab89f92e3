// The assets binding. The node serves files before the Worker runs, so the request's own path is not a file.

/// <reference path="../manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { Request } from "../../web/request.js";
import { Response } from "../../web/response.js";
import { URL } from "../../web/url.js";
import { requestScope } from "../request-scope.js";
import { unsupported } from "../unsupported.js";

export const assets = {
  /**
   * Returns 404, which the node replaces with the fallback page for a navigation.
   *
   * @param {unknown} input
   */
  async fetch(input) {
    const { pathname } = new URL(input instanceof Request ? input.url : `${input}`);
    const scope = requestScope();
    const isFallback = manifest.hasFallback && ["/", "/index.html"].includes(pathname);
    if (scope && (isFallback || pathname === new URL(scope.request.url).pathname)) return new Response(null, { status: 404 });
    throw unsupported(`reading ${pathname} with ${manifest.assetsBinding}.fetch`, "redirect to the file, or import it");
  },
};
