// `node:os`. A component cannot see the node's machine, so the values are placeholders of the right type.

export const EOL = "\n";
export const devNull = "/dev/null";
export const arch = () => "wasm32";
export const machine = arch;
export const platform = () => "wasi";
export const type = () => "WASI";
export const release = () => "0.0.0";
export const version = release;
export const endianness = () => "LE";
export const hostname = () => "localhost";
export const homedir = () => "/";
export const tmpdir = () => "/tmp";
export const userInfo = () => ({ uid: -1, gid: -1, username: "shardloom", homedir: homedir(), shell: null });
export const networkInterfaces = () => ({});
export const availableParallelism = () => 1;
export const cpus = () => [{ model: arch(), speed: 0, times: { user: 0, nice: 0, sys: 0, idle: 0, irq: 0 } }];
export const loadavg = () => [0, 0, 0];
export const totalmem = () => 0;
export const freemem = () => 0;
export const getPriority = () => 0;
export const uptime = () => performance.now() / 1000;
