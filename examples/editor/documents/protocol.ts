// The additions to the y-websocket protocol, which the page and the class share.

/** Holds a number, which the class echoes once the socket's earlier edits are committed. */
export const MESSAGE_SAVED = 102;
/** y-websocket stops reconnecting after a close code from 4400 to 4499. */
export const CLOSE_TOO_LARGE = 4413;
/** Size of the encoded document. A client sends its offline edits in one message, which has at most 4 MiB. */
export const DOCUMENT_BYTES_MAX = 3 << 20;
