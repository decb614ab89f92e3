# Alert rules for Prometheus, which scrapes all nodes as the job "shardloom".
groups:
  - name: shardloom
    rules:
      - alert: ShardloomShardsUnserved
        expr: max by (job) (shardloom_shards_unowned) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shard(s) have no owner, and their calls fail"
          description: "`shardloom status` says which nodes are missing, and what helps."

      - alert: ShardloomNodeDown
        expr: up{job="shardloom"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Start it again within ten minutes (replica_grace), or its data is copied to others."

      - alert: ShardloomCallsFail
        expr: |
          sum by (job, workload) (rate(shardloom_call_seconds_count{outcome=~"resharding|no-leader|shard-unavailable|overloaded|too-many-hops|deadline-exceeded|owner-lost|internal|disk-full"}[5m]))
            / sum by (job, workload) (rate(shardloom_call_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of {{ $labels.workload }} fail in the cluster"
          description: "`shardloom status` says what is wrong; the code of the error says what to do."

      - alert: ShardloomComponentFails
        expr: |
          sum by (job, workload) (rate(shardloom_call_seconds_count{outcome=~"guest-trap|guest-limit|guest-timeout|no-response|shard-function-failed|failed|status-5xx"}[5m]))
            / sum by (job, workload) (rate(shardloom_call_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload }} fails in {{ $value | humanizePercentage }} of its calls"
          description: "`shardloom logs {{ $labels.workload }}` says why; `shardloom rollback` goes back a version."

      - alert: ShardloomTriesFail
        expr: sum by (job, workload, cause) (increase(shardloom_failures_total{cause=~"message|timer"}[5m])) > 0
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.cause }} of {{ $labels.workload }} fails again and again"
          description: "`shardloom logs {{ $labels.workload }} --level error` has each try, with its key and reason."

      - alert: ShardloomGivenUp
        expr: sum by (job, workload, cause) (shardloom_given_up) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.cause }}(s) of {{ $labels.workload }} were given up"
          description: "`shardloom {{ $labels.cause }}s {{ $labels.workload }} --given-up` says why, and --run-all has them run again."

      - alert: ShardloomMessagesHeld
        expr: sum by (job, waits_for) (shardloom_message_channels_held) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages do not arrive: they wait for {{ $labels.waits_for }}"
          description: "`shardloom status` says between which workloads, and why."

      - alert: ShardloomStateFillsUp
        expr: max by (job, workload) (shardloom_state_used_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload }} keeps {{ $value | humanizePercentage }} of what it may on a shard"
          description: "Its writes there are refused when that is used up: deploy it again with a higher --limit state_bytes."

      - alert: ShardloomDiskFull
        expr: shardloom_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Enlarge it, or add a node. Delete nothing in the data directory. The node goes on by itself."

      - alert: ShardloomDiskFillsUp
        expr: predict_linear(shardloom_disk_free_bytes[6h], 24 * 3600) < 512 * 1024 * 1024
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"

      - alert: ShardloomLeaderChanges
        expr: max by (job) (increase(shardloom_election_seconds_count[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Nodes lose their leader again and again"
          description: "All shards may pause until an election ends. Look at the network, the disks and the load of the voters."

      - alert: ShardloomMovesStall
        expr: min_over_time(shardloom_moves_in_flight[30m]) > 0 and delta(shardloom_moves_to_go_bytes[30m]) >= 0
        labels: {severity: warning}
        annotations:
          summary: "Shards have been moving for half an hour, and no less is left to copy"
          description: "`shardloom status` shows each move with its reason; `shardloom settings` has their rate."

      - alert: ShardloomTimersLate
        expr: histogram_quantile(0.99, sum by (job, le) (rate(shardloom_timer_lateness_seconds_bucket[10m]))) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Timers run more than ten seconds late"
          description: "The nodes are overloaded, or shards were not served."

      - alert: ShardloomInstancesEvicted
        expr: rate(shardloom_instances_evicted_total[10m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} makes instances of components again and again"
          description: "Raise limits.instances_max or the memory of the node, or add nodes."
