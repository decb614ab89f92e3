// Run with `make test`.

#include <assert.h>
#include <stdio.h>

#include "../weigher.c"

static const sl_workload_report backfill = {.name = "backfill", .load = {.writes_per_second = 8}};
static const sl_shard_report shards[] = {
    {.shard = 0},
    {.shard = 1,
     .load = {.reads_per_second = 100, .writes_per_second = 10, .cpu_ms_per_second = 20},
     .workloads = &backfill,
     .workload_count = 1},
};
static uint32_t weights[2];

static const char *weigh_with(const char *key, const char *value) {
  return weigh(shards, 2, (sl_config){&(sl_config_pair){key, value}, 1}, weights);
}

int main(void) {
  // Reads, writes and CPU time count.
  assert(weigh(shards, 2, (sl_config){NULL, 0}, weights) == NULL && weights[0] == 1 && weights[1] == 17001);
  assert(weigh_with("write-cost", "1") == NULL && weights[1] == 13001);

  // The ignored workload is left out.
  assert(weigh_with("ignore", "backfill") == NULL && weights[1] == 13001);

  // An invalid write cost is rejected.
  assert(weigh_with("write-cost", "high") != NULL);
  puts("ok");
}
