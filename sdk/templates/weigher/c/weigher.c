// Weighs each shard by its reads, writes and CPU time.

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "shardloom_weigher.h"

static double cost(sl_load load, double write_cost) {
  return load.reads_per_second + write_cost * load.writes_per_second + load.cpu_ms_per_second;
}

static const char *weigh(const sl_shard_report *shards, size_t count, sl_config config, uint32_t *weights) {
  char *rest;
  double write_cost = strtod(sl_config_get(config, "write-cost", "5"), &rest);
  if (*rest != '\0' || !(write_cost >= 0)) return "write-cost must be a number, and not negative";
  const char *ignore = sl_config_get(config, "ignore", "");

  for (size_t i = 0; i < count; i++) {
    double load = cost(shards[i].load, write_cost);
    for (size_t j = 0; j < shards[i].workload_count; j++) {
      sl_workload_report workload = shards[i].workloads[j];
      if (strcmp(workload.name, ignore) == 0) load -= cost(workload.load, write_cost);
    }
    // An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
    weights[i] = (uint32_t)fmin(1 + round(100 * load), SL_WEIGHT_MAX);
  }
  return NULL;
}

SL_WEIGHER(weigh)
