#!/bin/sh
# Copies the example into a new project in the current directory, with its own copy of the SDK.
set -eu
name=${1:?usage: copy.sh NAME}
example=$(cd "$(dirname "$0")" && pwd)

shardloom new "$name" --template app >/dev/null
cd "$name"
rm -r README.md ./*.ts index.html account page room
(cd "$example" && tar -c --exclude=node_modules --exclude=dist --exclude=.shardloom --exclude='*.wasm' --exclude='package*.json' --exclude=copy.sh .) | tar -x

# The new project's packages include the SDK and its tools.
node - "$example/package.json" <<'END'
const { readFileSync, writeFileSync } = require("node:fs");
const example = JSON.parse(readFileSync(process.argv[2], "utf8").replaceAll("../../sdk/javascript/node_modules/.bin/", ""));
const project = JSON.parse(readFileSync("package.json", "utf8"));
project.scripts = { ...example.scripts, setup: "npm install" };
for (const kind of ["dependencies", "devDependencies"]) project[kind] = { ...example[kind], ...project[kind] };
writeFileSync("package.json", `${JSON.stringify(project, null, 2)}\n`);
END
echo "Next: cd $name && npm run setup && npm test"
