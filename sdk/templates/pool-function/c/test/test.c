// Run with `make test`.

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "../pool_function.c"

static int is_in(const char *key, const char *pool) { return strcmp(pool_of(key, strlen(key)), pool) == 0; }

int main(void) {
  assert(is_in("eu/ann", "eu"));

  // Other keys stay in the workload's own pool.
  assert(is_in("us/bob", ""));
  assert(is_in("europe", ""));
  assert(is_in("", ""));
  puts("ok");
}
