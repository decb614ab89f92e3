# Prometheus alert rules. They expect a scrape job named "shardloom" that covers all nodes.
groups:
  - name: shardloom
    rules:
      - alert: ShardloomShardsUnserved
        expr: max by (job) (shardloom_shards_unowned) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shard(s) have no owner, so calls to them are failing"
          description: "Run `shardloom status` to see which nodes are down and how to recover."

      - alert: ShardloomNodeDown
        expr: up{job="shardloom"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "Restart it within ten minutes (replica_grace), or its replicas are rebuilt on other nodes."

      - alert: ShardloomCallsFail
        expr: |
          sum by (job, workload) (rate(shardloom_call_seconds_count{outcome=~"resharding|no-leader|shard-unavailable|overloaded|too-many-hops|deadline-exceeded|owner-lost|internal|disk-full"}[5m]))
            / sum by (job, workload) (rate(shardloom_call_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.workload }} are failing with cluster errors"
          description: "Run `shardloom status` to find the cause, and look up the error code in the manual."

      - alert: ShardloomComponentFails
        expr: |
          sum by (job, workload) (rate(shardloom_call_seconds_count{outcome=~"guest-trap|guest-limit|guest-timeout|no-response|shard-function-failed|failed|status-5xx"}[5m]))
            / sum by (job, workload) (rate(shardloom_call_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.workload }} are failing with handler errors"
          description: "Check `shardloom logs {{ $labels.workload }}`. To restore the previous version, use `shardloom rollback`."

      - alert: ShardloomTriesFail
        expr: sum by (job, workload, cause) (increase(shardloom_failures_total{cause=~"message|timer"}[5m])) > 0
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.cause }} of {{ $labels.workload }} is failing repeatedly"
          description: "`shardloom logs {{ $labels.workload }} --level error` shows the key and error of each attempt."

      - alert: ShardloomGivenUp
        expr: sum by (job, workload, cause) (shardloom_given_up) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.cause }}(s) of {{ $labels.workload }} were dead-lettered"
          description: "`shardloom {{ $labels.cause }}s {{ $labels.workload }} --dead-letters` shows the errors. Retry them with --retry-all."

      - alert: ShardloomMessagesHeld
        expr: sum by (job, waits_for) (shardloom_message_channels_held) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Message delivery is blocked (waiting for: {{ $labels.waits_for }})"
          description: "Run `shardloom status` to see the affected workloads and the cause."

      - alert: ShardloomStateFillsUp
        expr: max by (job, workload) (shardloom_state_used_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload }} is using {{ $value | humanizePercentage }} of its state quota on a shard"
          description: "Writes to that shard fail once the quota is reached. Redeploy with a higher --limit state_bytes."

      - alert: ShardloomDiskFull
        expr: shardloom_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk on {{ $labels.instance }} is full"
          description: "Expand the disk or add a node. Do not delete files in the data directory. The node recovers automatically."

      - alert: ShardloomDiskFillsUp
        expr: predict_linear(shardloom_disk_free_bytes[6h], 24 * 3600) < 512 * 1024 * 1024
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk on {{ $labels.instance }} will be full within a day"

      - alert: ShardloomLeaderChanges
        expr: max by (job) (increase(shardloom_election_seconds_count[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Leader elections are happening frequently"
          description: "All shards may pause during an election. Check the voters' network, disks and load."

      - alert: ShardloomMovesStall
        expr: min_over_time(shardloom_moves_in_flight[30m]) > 0 and delta(shardloom_moves_backlog_bytes[30m]) >= 0
        labels: {severity: warning}
        annotations:
          summary: "Shard moves have made no progress for 30 minutes"
          description: "`shardloom status` shows each move and its reason. `shardloom settings` shows the rate limit."

      - alert: ShardloomTimersLate
        expr: histogram_quantile(0.99, sum by (job, le) (rate(shardloom_timer_lateness_seconds_bucket[10m]))) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Timers are firing more than ten seconds late"
          description: "The nodes are overloaded, or shards were unavailable."

      - alert: ShardloomInstancesEvicted
        expr: rate(shardloom_instances_evicted_total[10m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is evicting component instances frequently"
          description: "Raise limits.instances_max or the node's memory, or add nodes."

      - alert: ShardloomBackupOld
        expr: time() - (max by (job) (shardloom_last_backup_timestamp_seconds) > 0) > 36 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last complete backup is {{ $value | humanizeDuration }} old"
          description: "Check the log of the backup job, and `shardloom operations`."

      - alert: ShardloomNoFaultTolerance
        expr: min by (job) (shardloom_node_failures_tolerated) == 0 and count by (job) (up{job="shardloom"}) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One more node failure can cause an outage"
          description: "Run `shardloom status` to see which nodes or replicas are missing."

      - alert: ShardloomStateDamaged
        expr: shardloom_state_damaged_shards > 0 or increase(shardloom_state_damaged_tables_total[1h]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged state on its disk"
          description: "Check the disk's health. `shardloom status` shows the progress of the repair."

      - alert: ShardloomCertificateExpires
        expr: (shardloom_https_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The HTTPS certificate of {{ $labels.instance }} expires within 14 days"
          description: "Replace its files. The node reloads them without a restart."

      - alert: ShardloomWritesFenced
        expr: max by (job) (shardloom_fenced_workloads) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} workload(s) have been read-only for an hour"
          description: "`shardloom status` lists the fences, and `shardloom unfence` lifts one."
