// Keeps all keys of a tenant on one shard. The tenant is the text before the first `:` or `/`.

#include "shardloom_shard_function.h"

static uint32_t shard_of(const char *key, size_t key_length, uint32_t shard_count) {
  // The 32-bit FNV-1a hash of the tenant.
  uint32_t hash = 0x811c9dc5;
  for (size_t i = 0; i < key_length && key[i] != ':' && key[i] != '/'; i++) {
    hash = (hash ^ (uint8_t)key[i]) * 0x01000193;
  }
  return hash % shard_count;
}

SL_SHARD_FUNCTION(shard_of)
