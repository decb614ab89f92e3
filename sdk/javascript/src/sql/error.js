// The error of a failed statement.

/// <reference path="./interface.d.ts" />

export class SqlError extends Error {
  /** @param {import("shardloom:shard/sql@0.1.0").SqlError} payload */
  constructor({ code, name, message }) {
    super(message);
    this.name = "SqlError";
    this.code = name;
    this.resultCode = code;
  }

  /** Includes the code, because logs and workflow journals store only this text. */
  toString() {
    return `${this.name} [${this.code}]: ${this.message}`;
  }
}
