// Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool.

#include <string.h>

#include "shardloom_pool_function.h"

static const char *pool_of(const char *key, size_t key_length) {
  return key_length >= 3 && memcmp(key, "eu/", 3) == 0 ? "eu" : "";
}

SL_POOL_FUNCTION(pool_of)
