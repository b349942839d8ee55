# Alert rules for Prometheus. They expect the nodes of one cluster in a job named shoal.
groups:
  - name: shoal
    rules:
      - alert: ShoalDown
        expr: up{job="shoal"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
      - alert: ShoalNotReady
        expr: shoal_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no clients. Its /readyz says why."
      - alert: ShoalNoLeader
        expr: shoal_cluster_has_leader == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader. Check that a majority of the voters runs."
      - alert: ShoalNoLease
        expr: shoal_cluster_lease == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no lease, and accepts no messages."
      - alert: ShoalNodeMissing
        expr: max by (job) (shoal_cluster_missing_nodes) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node is missing. Start it again, or remove it with shoalctl."
      - alert: ShoalNoVoterToSpare
        expr: shoal_cluster_voters > 2 and shoal_cluster_voters_answering <= shoal_cluster_majority
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster stops if one more voter fails."
      - alert: ShoalLinkDown
        expr: shoal_link_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} does not answer {{ $labels.instance }}."
      - alert: ShoalClusterOpen
        expr: shoal_cluster_open == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Whoever reaches the cluster's ports of {{ $labels.instance }} can read and change everything. Give all nodes the same secret."
      - alert: ShoalRaftLag
        expr: shoal_raft_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} applies the replicated log too slowly. Check its disk and processors."
      - alert: ShoalDiskFailing
        expr: shoal_disk_failing == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, slow or broken."
      - alert: ShoalDiskNearlyFull
        expr: shoal_disk_free_bytes < 0.1 * shoal_disk_size_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than a tenth free."
      - alert: ShoalStoreFailing
        expr: shoal_store_failing == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} fails, so messages for persistent sessions are refused."
      - alert: ShoalShardProblem
        expr: shoal_store_shard_problem == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} of the store is {{ $labels.problem }} for {{ $labels.instance }}."
      - alert: ShoalUsersUnavailable
        expr: rate(shoal_auth_query_failures_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The source of users fails for {{ $labels.instance }}."
      - alert: ShoalBridgeRestarting
        expr: increase(shoal_bridge_restarts_total[10m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The bridge {{ $labels.bridge }} keeps failing."
      - alert: ShoalBridgeFailing
        expr: max by (job, bridge) (shoal_bridge_problem) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The bridge {{ $labels.bridge }} does not deliver, or makes many dead letters. shoalctl status says why."
      - alert: ShoalBridgeBehind
        expr: max by (job, bridge) (shoal_bridge_oldest_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages wait more than five minutes for the bridge {{ $labels.bridge }}."
      - alert: ShoalHandlerBehind
        expr: max by (job, subscription) (shoal_subscription_oldest_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages wait more than five minutes for the program's handler {{ $labels.subscription }}. shoalctl status says why."
      - alert: ShoalDeadLetters
        expr: sum by (job, bridge) (shoal_bridge_dead_letters) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The bridge or subscription {{ $labels.bridge }} keeps dead letters, which will expire. shoalctl dead-letters counts them by reason."
      - alert: ShoalQueueNearlyFull
        expr: shoal_fullest_queue_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A queue on {{ $labels.instance }} is nearly full. shoalctl clients shows whose."
      - alert: ShoalBacklogNearLimit
        expr: shoal_backlog_limit_bytes == 1 or (shoal_backlog_limit_bytes > 0 and shoal_backlog_bytes > 0.8 * shoal_backlog_limit_bytes)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses messages for offline clients, or soon will. shoalctl clients shows the longest queues."
      - alert: ShoalSharedLimitNear
        expr: shoal_shared_limit_used_ratio >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A limit for many clients ({{ $labels.limit }}) is nearly reached on {{ $labels.instance }}. shoalctl status names the setting."
      - alert: ShoalAcknowledgedMessagesLost
        expr: increase(shoal_messages_lost_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped acknowledged messages ({{ $labels.limit }}). Its log names the clients and the setting."
      - alert: ShoalMessagesDropped
        expr: rate(shoal_messages_dropped_total{reason=~"queue_full|slow_consumer|peer_full|broker_full|backlog_full|memory|store_away|dead_letters_full"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops messages ({{ $labels.reason }}). Its log names the clients."
      - alert: ShoalPublishersWaiting
        expr: shoal_publishers_waiting > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} publishers wait on {{ $labels.instance }}. shoalctl status names the full queue or the failure."
      - alert: ShoalMemoryNearLimit
        expr: shoal_memory_limit_bytes > 0 and shoal_memory_used_bytes > 0.8 * shoal_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse work for lack of memory."
      - alert: ShoalSlowAcknowledgements
        expr: histogram_quantile(0.99, rate(shoal_acknowledge_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Publishers on {{ $labels.instance }} wait more than a second. Look at commits and full queues."
      - alert: ShoalSlowLogins
        expr: histogram_quantile(0.99, rate(shoal_login_seconds_bucket[5m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clients wait more than 5 s for a CONNACK from {{ $labels.instance }}."
