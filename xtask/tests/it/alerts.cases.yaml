rule_files: [shardloom-alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="shardloom", instance="a"}', values: '1x5 0x10'}
      - {series: 'shardloom_shards_unowned{job="shardloom", instance="b"}', values: '0x5 3x10'}
      - {series: 'shardloom_call_seconds_count{job="shardloom", workload="w", outcome="ok"}', values: '0+90x20'}
      - {series: 'shardloom_call_seconds_count{job="shardloom", workload="w", outcome="no-leader"}', values: '0+10x20'}
      - {series: 'shardloom_call_seconds_count{job="shardloom", workload="w", outcome="invalid"}', values: '0+100x20'}
      - {series: 'shardloom_failures_total{job="shardloom", workload="w", cause="message"}', values: '0 0 5 6 7 7 8 8 8 8 10x10'}
      - {series: 'shardloom_given_up{job="shardloom", workload="w", cause="message"}', values: '0x9 1x10'}
      - {series: 'shardloom_state_used_ratio{job="shardloom", workload="w"}', values: '0.5 0.9x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: ShardloomTriesFail
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, cause: message, severity: warning}
            exp_annotations:
              summary: A message of w fails again and again
              description: "`shardloom logs w --level error` has each try, with its key and reason."
      - eval_time: 12m
        alertname: ShardloomGivenUp
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, cause: message, severity: warning}
            exp_annotations:
              summary: 1 message(s) of w were given up
              description: "`shardloom messages w --given-up` says why, and --run-all has them run again."
      - eval_time: 12m
        alertname: ShardloomStateFillsUp
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, severity: warning}
            exp_annotations:
              summary: w keeps 90% of what it may on a shard
              description: "Its writes there are refused when that is used up: deploy it again with a higher --limit state_bytes."
      - eval_time: 5m
        alertname: ShardloomShardsUnserved
      - eval_time: 10m
        alertname: ShardloomShardsUnserved
        exp_alerts:
          - exp_labels: {job: shardloom, severity: critical}
            exp_annotations:
              summary: 3 shard(s) have no owner, and their calls fail
              description: "`shardloom status` says which nodes are missing, and what helps."
      - eval_time: 10m
        alertname: ShardloomNodeDown
        exp_alerts:
          - exp_labels: {job: shardloom, instance: a, severity: warning}
            exp_annotations:
              summary: a does not answer
              description: Start it again within ten minutes (replica_grace), or its data is copied to others.
      # What callers do wrong counts as no failure of the cluster.
      - eval_time: 12m
        alertname: ShardloomCallsFail
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, severity: critical}
            exp_annotations:
              summary: 5% of the calls of w fail in the cluster
              description: "`shardloom status` says what is wrong; the code of the error says what to do."
      - eval_time: 12m
        alertname: ShardloomComponentFails
