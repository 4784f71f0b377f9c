# Prometheus alert rules for a Quorate cluster. Load with `rule_files: [alerts.yml]` and scrape /metrics on every node's
# admin port. Each node reports its own view of its peers, so `instance` is the reporting node.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoQuorum
        expr: min by (job) (quorate_cluster_partitions{health="lost"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Some keys cannot be read or written
          description: Even the best-connected node cannot reach a majority of replicas for {{ $value }} partitions. Run `quorate cluster status` to find the nodes that are down, and restart them on their data directories.

      - alert: QuorateKeyspaceUnavailable
        expr: min by (job) (quorate_cluster_unavailable_keyspaces) > 0 and min by (job) (quorate_cluster_partitions{health="lost"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Some keys cannot be read or written at their keyspace's levels
          description: Every partition has a majority, but {{ $value }} keyspaces need more, as with w = 3 or each_quorum. `quorate cluster status` names them and the nodes that are down.

      - alert: QuorateSilent
        expr: absent(quorate_build_info)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No Quorate node is reporting metrics
          description: Either no node is running, or Prometheus cannot reach the admin ports.

      - alert: QuorateNothingToSpare
        expr: max by (job) (quorate_cluster_failures_tolerated) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The cluster cannot tolerate another failure
          description: All keys are available, but one more node failure can make some unavailable. Run `quorate cluster status` to find the members that are down.

      - alert: QuorateMemberAway
        expr: min by (job, peer) (1 - quorate_peer_state{state="up"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No node can reach {{ $labels.peer }}
          description: Restart the node on its data directory, or check its network connectivity.

      - alert: QuorateNodeStaysOut
        expr: quorate_node_state{state="blank"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is fenced and serves no requests"
          description: The node is running, but its peers do not recognise its data. See /readyz on its admin port for the reason.

      - alert: QuorateDiskTrouble
        expr: quorate_disk_trouble{kind!="space-low"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a disk alarm: {{ $labels.kind }}"
          description: See /readyz?verbose on its admin port for the affected file, the impact and the next step.

      - alert: QuorateCompactionFailing
        expr: quorate_lsm_compaction_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Compaction is failing on {{ $labels.instance }}"
          description: Its reads get slower and its disk fills up. `quorate cluster status` shows the error.

      - alert: QuorateGcBehind
        expr: quorate_gc_lag_seconds > 3600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Tombstone GC on {{ $labels.instance }} is over an hour behind"
          description: Deleted keys keep their tombstones. If `quorate cluster status` names a member that GC waits for, start or replace it. Otherwise delete more slowly, or add nodes.

      - alert: QuorateExpiryBehind
        expr: quorate_expiry_lag_seconds > 600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} removes expired values over ten minutes late"
          description: Reads do not return them, but they take disk space. Write fewer values with a TTL, or add nodes.

      - alert: QuorateDiskLow
        expr: quorate_disk_bytes{kind="free"} / on (job, instance) quorate_disk_bytes{kind="total"} < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 10% free disk space"
          description: When the disk is full, the node rejects writes until space is freed.

      - alert: QuorateClockDoubted
        expr: quorate_clock_trusted == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The clock of {{ $labels.instance }} is out of sync with its peers
          description: The node rejects new writes in lww keyspaces. Check its time synchronisation.

      - alert: QuorateRequestsFail
        expr: sum by (job) (rate(quorate_requests_total{result!~"ok|miss"}[5m])) / sum by (job) (rate(quorate_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 1% of requests are failing
          description: The `result` label gives the type of failure. Run `quorate cluster status` to find the cause.

      - alert: QuorateSlow
        expr: histogram_quantile(0.99, sum by (job, op, le) (rate(quorate_request_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: p99 latency of {{ $labels.op }} exceeds 500 ms
          description: Check quorate_stall_seconds_total to see whether a slow disk or an overloaded machine is stalling the nodes.

      - alert: QuorateCertificateExpiring
        expr: quorate_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: The {{ $labels.kind }} certificate of {{ $labels.instance }} expires in less than 14 days
          description: Once it has expired, peers and clients refuse the node. Replace the files; the node reloads them without a restart.

      - alert: QuorateReloadFailed
        expr: quorate_auth_reload_failed == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load a changed TLS or users file"
          description: The previous contents stay in effect, so a revocation may not apply, and a restart would fail. The log event config.reload names the file and the problem.

      - alert: QuorateLoginsFail
        expr: sum by (job) (rate(quorate_auth_failures_total[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than one login per second is failing
          description: A client has an outdated password or is guessing one. The log event auth.failed gives its address.
