// `navigator`, which identifies the runtime.

export const navigator = Object.freeze({ userAgent: "Shardloom" });
