// The public types of `@shardloom/guest/stream`.

/** A part of a streamed text. `TextAssembler` of the client joins parts. */
export interface TextPart {
  /** A random ID. It changes when the call runs again, and the text then starts again. */
  attempt: string;
  /** The position of `text`, in UTF-16 code units. */
  offset: number;
  text: string;
}

/** Streams text during one call. It repeats the whole text once a second per 16 KiB, for late clients and lost parts. */
export class TextStream {
  /** `send` passes a part to `this.hint`, `this.sockets.hint` or both. */
  constructor(send: (part: TextPart) => void);
  /** The text so far. */
  readonly text: string;
  write(text: string): void;
  /** Stops the repetitions, and returns the text. They also stop when the call ends. */
  close(): string;
}
