// What a component of wasi:http throws to answer at once.

/** Makes the node discard a request's writes, whatever the response's status. */
export const ROLLBACK_HEADER = "shardloom-rollback";

/** An error that becomes the response, with its message as the body. The request's writes are rolled back. */
export class HttpError extends Error {
  constructor(status, message) {
    super(message);
    this.name = "HttpError";
    this.status = status;
  }
}

/** One of status 500. */
export class ServerError extends HttpError {
  constructor(message) {
    super(500, message);
  }
}
