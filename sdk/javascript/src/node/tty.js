// `node:tty`. A component has no terminal.

export const isatty = () => false;
