// The Fetch standard's rules for following a redirect.

/** The standard's limit. */
export const REDIRECTS_MAX = 20;
/** Headers that are not sent to another origin. */
export const CREDENTIAL_HEADERS = ["authorization", "cookie"];
export const BODY_HEADERS = ["content-encoding", "content-language", "content-length", "content-location", "content-type"];

/** @type {(status: number, method: string) => boolean} */
export const redirectsToGet = (status, method) => (status === 303 ? method !== "HEAD" : status < 303 && method === "POST");
