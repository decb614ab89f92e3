#!/bin/sh
# Runs tests on this machine: those of the headers, or test.sh TEST.c for those of a handler.
#
# WIT_BINDGEN, CC and SHARDLOOM_BIN name the tools where they are not on the PATH as wit-bindgen, cc and shardloom; WIT is the
# directory of the interfaces, which is that of this repository unless it is set. WIT_BINDINGS names a directory that has
# shard_handler.h and http_proxy_placed.h: then wit-bindgen is not needed.
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

bindings() {
  "${WIT_BINDGEN:-wit-bindgen}" c "${WIT:-$here/../../wit}" --no-object-file --out-dir "$work" "$@" >/dev/null
}
compile() {
  ${CC:-cc} -std=c11 -g -Wall -Wextra -Werror -fsanitize=address,undefined -fno-sanitize-recover=all "$@"
}
if [ -z "${WIT_BINDINGS:-}" ]; then
  bindings --world shard-handler-sql-sending --rename-world shard-handler
  bindings --world http-proxy-placed-keyvalue --rename-world http-proxy-placed
fi
compile -c "$here/testing/shardloom_pipe.c" -o "$work/pipe.o"
if [ $# -eq 0 ]; then set -- "$here"/test/*_test.c; fi
for test in "$@"; do
  compile -DWORLD_PIPE_APART -I "${WIT_BINDINGS:-$work}" -I "$here" -I "$here/testing" "$test" "$work/pipe.o" -o "$work/test"
  "$work/test"
done
