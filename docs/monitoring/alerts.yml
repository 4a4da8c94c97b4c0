# Prometheus rules for nodes of Cortex. Service levels: 99.9% of requests answered without a fault of the node in 30 days,
# and 99 of 100 searches within 100 ms. What clients did wrong (4xx) is no fault of the node.
groups:
  - name: cortex-faults
    # The share of requests that the node could not answer, over the windows that the alerts below compare.
    rules:
      - record: instance:cortex_faults:ratio_rate5m
        expr: |
          sum by (job, instance) (rate(cortex_requests_total{status=~"5.."}[5m]))
          / sum by (job, instance) (rate(cortex_requests_total[5m]))
      - record: instance:cortex_faults:ratio_rate30m
        expr: |
          sum by (job, instance) (rate(cortex_requests_total{status=~"5.."}[30m]))
          / sum by (job, instance) (rate(cortex_requests_total[30m]))
      - record: instance:cortex_faults:ratio_rate1h
        expr: |
          sum by (job, instance) (rate(cortex_requests_total{status=~"5.."}[1h]))
          / sum by (job, instance) (rate(cortex_requests_total[1h]))
      - record: instance:cortex_faults:ratio_rate6h
        expr: |
          sum by (job, instance) (rate(cortex_requests_total{status=~"5.."}[6h]))
          / sum by (job, instance) (rate(cortex_requests_total[6h]))
      - record: instance:cortex_faults:ratio_rate3d
        expr: |
          sum by (job, instance) (rate(cortex_requests_total{status=~"5.."}[3d]))
          / sum by (job, instance) (rate(cortex_requests_total[3d]))

  - name: cortex-service
    rules:
      - alert: CortexDown
        expr: up{job="cortex"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot be reached"
      # 0.1% may fail. At 14.4 times that rate 2% of a month's budget is gone in an hour; at 6 times, 5% in six hours. The short
      # window ends the alert soon after the faults do.
      - alert: CortexFaultsFast
        expr: |
          instance:cortex_faults:ratio_rate1h > 14.4 * 0.001
          and instance:cortex_faults:ratio_rate5m > 14.4 * 0.001
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
      - alert: CortexFaultsSlow
        expr: |
          instance:cortex_faults:ratio_rate6h > 6 * 0.001
          and instance:cortex_faults:ratio_rate30m > 6 * 0.001
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
      - alert: CortexFaultsLasting
        expr: |
          instance:cortex_faults:ratio_rate3d > 0.001
          and instance:cortex_faults:ratio_rate6h > 0.001
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} uses up what may fail in a month"
      - alert: CortexSearchSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le)
            (rate(cortex_request_duration_seconds_bucket{route=~"/v1/(search|recall)"}[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "One in a hundred searches of {{ $labels.instance }} takes more than {{ $value | humanizeDuration }}"

  - name: cortex-trust
    rules:
      # The second half: the first finding of a code makes its series, of which `increase` knows no value before.
      - alert: CortexLedgerFindings
        expr: |
          increase(cortex_verification_findings_total[1h]) > 0
          or (cortex_verification_findings_total > 0 unless cortex_verification_findings_total offset 1h)
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.code }} in the log {{ $labels.log }}"
          description: "`cortex status` tells what the last verification found, docs/reference/findings.md what the code means."
      - alert: CortexNotVerified
        expr: time() - cortex_last_verification_timestamp_seconds > 2 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has not verified its log {{ $labels.log }} for {{ $value | humanizeDuration }}"

  - name: cortex-room
    rules:
      - alert: CortexDiskLow
        expr: cortex_disk_free_bytes < 1024 * 1024 * 1024
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left"
      - alert: CortexDiskFull
        expr: cortex_disk_free_bytes < 64 * 1024 * 1024
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses new facts, because its disk is nearly full"
      - alert: CortexWritesWaiting
        expr: min_over_time(cortex_writes_waiting[5m]) > 1000
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} writes wait at {{ $labels.instance }}; from 10,000 on they are refused"
      - alert: CortexConnectionsCrowded
        expr: cortex_connections > 0.9 * cortex_connections_limit
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} connections open, nearly as many as it may"
      - alert: CortexFilesCrowded
        expr: process_open_fds{job="cortex"} > 0.8 * process_max_fds{job="cortex"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} files and sockets open, nearly as many as the system allows"
      - alert: CortexEmbeddingStopped
        expr: |
          min_over_time(cortex_embedding_pending[1h]) > 0
          and rate(cortex_embedding_duration_seconds_count[1h]) == 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} embeds nothing, and {{ $value }} facts are waiting"

  - name: cortex-cluster
    # Only members have these series. An election takes seconds and raises no alert.
    rules:
      - alert: CortexVotesUnavailable
        expr: cortex_consensus_available == 0 unless cortex_consensus_halted == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot take votes; facts still work"
          description: "`cortex cluster status` shows which members are missing."
      - alert: CortexOrderingHalted
        expr: cortex_consensus_halted == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} applies no votes until an operator acts"
          description: "`cortex cluster status` says why, docs/guides/cluster.md what to do."
      - alert: CortexMemberUnreachable
        expr: cortex_cluster_members - cortex_cluster_members_reachable > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} of the members"
      - alert: CortexTooFewMembers
        expr: cortex_cluster_members < 3
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The cluster of {{ $labels.instance }} has too few members to lose one"
      # A busy member always lags by about a second of writes, so lag counts only if it is large or nothing arrives.
      - alert: CortexVotesLagging
        expr: |
          cortex_cluster_vote_lag > 10000
          or (cortex_cluster_vote_lag > 0 and changes(cortex_consensus_applied_batches[5m]) == 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} entries of the vote ledger"
      - alert: CortexFactsLagging
        expr: |
          cortex_cluster_fact_lag > 10000
          or (cortex_cluster_fact_lag > 0
            unless on (job, instance) rate(cortex_sync_entries_total{direction="received"}[5m]) > 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} entries of the facts' ledgers"
      - alert: CortexClockDisagrees
        expr: cortex_consensus_clock_ok == 0 and cortex_cluster_members_reachable == cortex_cluster_members
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "No majority of the members agrees with the clock of {{ $labels.instance }}"
      - alert: CortexEtcdRestarting
        expr: increase(cortex_etcd_restarts_total[15m]) > 2
        labels: {severity: ticket}
        annotations:
          summary: "The etcd of {{ $labels.instance }} keeps exiting"
          description: "Its log is etcd.log in the folder <database>.cluster."
      - alert: CortexCertificateExpiring
        expr: cortex_cluster_certificate_expiry_seconds < 30 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The cluster certificates of {{ $labels.instance }} expire in {{ $value | humanizeDuration }}"

  - name: cortex-backups
    rules:
      - alert: CortexBackupFailing
        expr: cortex_backup_failed == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The last backup of {{ $labels.instance }} failed"
          description: "`cortex doctor` has the error."

  - name: cortex-sync
    # For members and for nodes with a hub. SPLIT_VIEW and CLOCK_AHEAD raise CortexLedgerFindings.
    rules:
      - alert: CortexSyncFailing
        expr: |
          sum by (job, instance, peer) (increase(cortex_sync_rounds_total{result!="ok"}[15m])) > 0
          unless on (job, instance, peer) time() - cortex_last_sync_timestamp_seconds < 900
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot sync with {{ $labels.peer }}"
          description: "`cortex hub status` or the table sync_log has the last error."
