// workerd's deviations from the Fetch standard. Those that take one condition are in the classes themselves.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { toEnum } from "../web/webidl.js";
import { upgradeResponse } from "./upgrade.js";

/** @type {Record<number, string>} */
const STATUS_TEXTS = {
  200: "OK",
  201: "Created",
  202: "Accepted",
  203: "Non-Authoritative Information",
  204: "No Content",
  205: "Reset Content",
  206: "Partial Content",
  207: "Multi-Status",
  208: "Already Reported",
  226: "IM Used",
  300: "Multiple Choices",
  301: "Moved Permanently",
  302: "Found",
  303: "See Other",
  304: "Not Modified",
  305: "Use Proxy",
  307: "Temporary Redirect",
  308: "Permanent Redirect",
  400: "Bad Request",
  401: "Unauthorized",
  402: "Payment Required",
  403: "Forbidden",
  404: "Not Found",
  405: "Method Not Allowed",
  406: "Not Acceptable",
  407: "Proxy Authentication Required",
  408: "Request Timeout",
  409: "Conflict",
  410: "Gone",
  411: "Length Required",
  412: "Precondition Failed",
  413: "Payload Too Large",
  414: "URI Too Long",
  415: "Unsupported Media Type",
  416: "Range Not Satisfiable",
  417: "Expectation Failed",
  418: "I'm a teapot",
  421: "Misdirected Request",
  422: "Unprocessable Entity",
  423: "Locked",
  424: "Failed Dependency",
  426: "Upgrade Required",
  428: "Precondition Required",
  429: "Too Many Requests",
  431: "Request Header Fields Too Large",
  451: "Unavailable For Legal Reasons",
  500: "Internal Server Error",
  501: "Not Implemented",
  502: "Bad Gateway",
  503: "Service Unavailable",
  504: "Gateway Timeout",
  505: "HTTP Version Not Supported",
  506: "Variant Also Negotiates",
  507: "Insufficient Storage",
  508: "Loop Detected",
  510: "Not Extended",
  511: "Network Authentication Required",
};
/** For the other statuses, from 2xx to 5xx. */
const CLASS_TEXTS = ["Successful", "Redirection", "Client Error", "Server Error"];

const METHODS = `GET HEAD POST PUT DELETE PATCH PURGE OPTIONS TRACE COPY LOCK MKCOL MOVE PROPFIND PROPPATCH SEARCH UNLOCK ACL REPORT
  MKACTIVITY CHECKOUT MERGE MSEARCH NOTIFY SUBSCRIBE UNSUBSCRIBE QUERY BAN`.split(/\s+/);
const REDIRECT_MODES = ["follow", "manual"];
const CACHE_MODES = manifest.compatibility.hasNoCacheMode ? ["no-store", "no-cache"] : ["no-store"];

/** The attributes of a standard `Request` that only a browser can use. workerd lacks them, and ignores their options. */
export const BROWSER_ATTRIBUTES = ["credentials", "destination", "duplex", "isHistoryNavigation", "isReloadNavigation", "mode", "referrer", "referrerPolicy"];

/** @type {import("../web/dialect.js").Dialect} */
export const DIALECT = {
  keepsBom: !manifest.compatibility.stripsBom,

  upgradeResponse,

  statusTextOf: (status) => STATUS_TEXTS[status] ?? CLASS_TEXTS[Math.floor(status / 100) - 2] ?? "",

  methodOf(given) {
    const method = given.toUpperCase();
    if (!METHODS.includes(method)) throw new TypeError(`Invalid HTTP method string: ${given}`);
    return method;
  },

  addRequestOptions(options, { cache, integrity, redirect }) {
    if (integrity) throw new TypeError("Subrequest integrity checking is not implemented.");
    if (cache !== undefined) options.cache = toEnum("cache", cache, CACHE_MODES);
    if (redirect !== undefined) options.redirect = toEnum("redirect", `${redirect}`.toLowerCase(), REDIRECT_MODES);
  },
};
