// The current object's WebSockets with hooks. Frames, closes and attachments commit with the call's writes. Operations on
// a socket that is not open have no effect. A rejected operation throws Invalid if it exceeds a limit, and Failed otherwise.

/** Sends a string as a text message, or bytes as a binary message. */
export function send(id: string, data: string | Uint8Array): void;

/** Sends a message to every open socket whose ID is not in `except`. */
export function broadcast(data: string | Uint8Array, except?: readonly string[]): void;

/** Closes a socket after the messages that were sent before. The default code is 1000. The reason has at most 123 bytes. */
export function close(id: string, code?: number, reason?: string): void;

/** Stores up to 2 KiB with a socket. The close hook receives it as its body. */
export function attach(id: string, data: string | Uint8Array): void;

/** Returns a socket's attachment, or undefined if the socket is not open. */
export function attachment(id: string): Uint8Array | undefined;

/** Lists the open sockets in ID order. */
export function all(): { id: string; attachment: Uint8Array }[];
