/// <reference path="./world.d.ts" />

/**
 * Tells those who follow the object of the call an event, once the call is committed. They get it once, and in order.
 * Bytes reach a WebSocket as a binary message, and a feed as Base64.
 *
 * A topic has 1 to 128 bytes, and no comma, space or control character; `state`, `open`, `error` and `*` are taken. What is not told is thrown,
 * and refuses the call: as Invalid what is too large, as Failed anything else, and all in a question. A component of wasi:http answers either
 * with status 500 and the words.
 */
export function publish(topic: string, data: string | Uint8Array): void;

/** Tells them at once, whatever becomes of the call. Nothing is kept: a hint may be missing, or come twice. It throws as `publish` does. */
export function hint(topic: string, data: string | Uint8Array): void;

/**
 * Once the call is committed, the question of each follower with this topic is asked again. Until it lets them go on, they get nothing more.
 * The topic `*` means all followers. It throws as `publish` does.
 */
export function recheck(topic: string): void;
