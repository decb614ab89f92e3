// Run with `make test`.

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "../shard_function.c"

static uint32_t shard(const char *key) { return shard_of(key, strlen(key), 1024); }

int main(void) {
  // A tenant stays on one shard.
  assert(shard("acme:ann") == shard("acme/bob"));

  // Stored keys must stay on their shards, so pin a few results.
  assert(shard("acme:ann") == 431);
  assert(shard("globex") == 142);
  assert(shard("müller/1") == 860);
  assert(shard("") == 453);
  puts("ok");
}
