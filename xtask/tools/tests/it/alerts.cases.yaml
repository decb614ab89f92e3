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
              summary: A message of w is failing repeatedly
              description: "`shardloom logs w --level error` shows the key and error of each attempt."
      - eval_time: 12m
        alertname: ShardloomGivenUp
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, cause: message, severity: warning}
            exp_annotations:
              summary: 1 message(s) of w were dead-lettered
              description: >-
                `shardloom messages w --dead-letters` shows the errors. Retry them with --retry-all.
      - eval_time: 12m
        alertname: ShardloomStateFillsUp
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, severity: warning}
            exp_annotations:
              summary: w is using 90% of its state quota on a shard
              description: >-
                Writes to that shard fail once the quota is reached.
                Redeploy with a higher --limit state_bytes.
      - eval_time: 5m
        alertname: ShardloomShardsUnserved
      - eval_time: 10m
        alertname: ShardloomShardsUnserved
        exp_alerts:
          - exp_labels: {job: shardloom, severity: critical}
            exp_annotations:
              summary: 3 shard(s) have no owner, so calls to them are failing
              description: "Run `shardloom status` to see which nodes are down and how to recover."
      - eval_time: 10m
        alertname: ShardloomNodeDown
        exp_alerts:
          - exp_labels: {job: shardloom, instance: a, severity: warning}
            exp_annotations:
              summary: a is unreachable
              description: >-
                Restart it within ten minutes (replica_grace), or its replicas are rebuilt on other nodes.
      # What callers do wrong counts as no failure of the cluster.
      - eval_time: 12m
        alertname: ShardloomCallsFail
        exp_alerts:
          - exp_labels: {job: shardloom, workload: w, severity: critical}
            exp_annotations:
              summary: 5% of calls to w are failing with cluster errors
              description: Run `shardloom status` to find the cause, and look up the error code in the manual.
      - eval_time: 12m
        alertname: ShardloomComponentFails
  - interval: 5m
    input_series:
      - {series: 'shardloom_last_backup_timestamp_seconds{job="shardloom"}', values: '3600x600'}
      - {series: 'shardloom_last_backup_timestamp_seconds{job="without-backups"}', values: '0x600'}
    alert_rule_test:
      - eval_time: 30h
        alertname: ShardloomBackupOld
      - eval_time: 49h
        alertname: ShardloomBackupOld
        exp_alerts:
          - exp_labels: {job: shardloom, severity: warning}
            exp_annotations:
              summary: The last complete backup is 2d 0h 0m 0s old
              description: Check the log of the backup job, and `shardloom operations`.
