// `node:os`: the properties that do not depend on the node's machine.

export const EOL = "\n";
export const arch = () => "wasm32";
export const platform = () => "wasi";
export const type = () => "WASI";
export const endianness = () => "LE";
export const availableParallelism = () => 1;
