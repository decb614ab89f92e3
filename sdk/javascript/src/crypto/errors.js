// The exceptions of the Web Cryptography API.

/** @param {string} name */
const named = (name) => (/** @type {string} */ message) => new DOMException(message, name);

export const dataError = named("DataError");
export const invalidAccess = named("InvalidAccessError");
export const notSupported = named("NotSupportedError");
export const operationError = named("OperationError");
export const syntaxError = named("SyntaxError");
