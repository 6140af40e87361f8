# Prometheus alert rules for mtm. They expect all nodes and referees in a scrape job named mtm.
groups:
  - name: mtm
    rules:
      - alert: MtmDaemonDown
        expr: up{job="mtm"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "mtmd on {{ $labels.instance }} does not answer"
          description: "Run mtmctl status. Another failure may stop the cluster."
      - alert: MtmClusterDown
        expr: >-
          max by (cluster) (mtm_online * on (job, instance) group_left (cluster) mtm_build_info) == 0
          or (max by (cluster) (last_over_time(mtm_build_info[1h])) unless max by (cluster) (mtm_build_info))
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} serves"
          description: "Start the lost nodes. If they are gone for good, see mtmctl force-quorum."
      - alert: MtmNodeNotServing
        expr: mtm_online == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not serve"
          description: "mtmctl status names the cause."
      - alert: MtmPostgresDown
        expr: mtm_postgres_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.instance }} is down"
          description: "Start it. The node then catches up by itself."
      - alert: MtmLinkDown
        expr: mtm_peer_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach node {{ $labels.peer }}"
          description: "Run mtmctl crosscheck."
      - alert: MtmRefereeUnreachable
        expr: mtm_referee_reachable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach the referee"
          description: "Without the referee, losing either node stops the cluster."
      - alert: MtmNodesMayDiffer
        expr: mtm_problem{code="incidents"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} may differ from that of the other nodes"
          description: "A write has bypassed the cluster, or the scrub has found a difference. mtmctl status names the repair."
      - alert: MtmScrubOverdue
        expr: min by (job) (mtm_scrub_age_seconds) > 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} have not been compared in full for two weeks"
          description: "The scrub is paused, too slow, or waits for a node. See mtmctl scrub."
      - alert: MtmNodeNeedsCopy
        expr: mtm_problem{code=~"too_far_behind|no_slot"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot rejoin by itself ({{ $labels.code }})"
          description: "Run mtmctl status, and then mtmctl reinit if it says so."
      - alert: MtmTransactionsInDoubt
        expr: mtm_in_doubt > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} transactions are in doubt on {{ $labels.instance }}"
          description: "They keep their locks. The view mtm.in_doubt names the nodes that they wait for."
      - alert: MtmNotCatchingUp
        expr: mtm_bytes_behind > 0 and deriv(mtm_bytes_behind[10m]) >= 0 unless on (job, instance) mtm_problem{code="kept_out"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backlog of {{ $labels.instance }} does not shrink"
          description: "Reduce the write load, before the node falls behind the journal's retention."
      - alert: MtmElectionsPaused
        expr: mtm_paused == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Elections are paused on {{ $labels.instance }}"
          description: "Losing a node blocks all commits. Run mtmctl resume."
      - alert: MtmMembershipFlaps
        expr: changes(mtm_generation[15m]) > 6
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees nodes leave and return repeatedly"
          description: "Run mtmctl events, and check the network and the load of the nodes."
      - alert: MtmDiskAlmostFull
        expr: mtm_disk_free_bytes / mtm_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk for {{ $labels.disk }} on {{ $labels.instance }} has under 10 % free"
          description: "A node with a full disk stops."
      - alert: MtmArchivingFails
        expr: mtm_problem{code="archive_behind"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The WAL of {{ $labels.instance }} is not being archived"
          description: "Backups lack the latest commits, and the disk fills. PostgreSQL's log says why archive_command fails."
      - alert: MtmBackupFailed
        expr: mtm_problem{code="backup_failed"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The base backup of {{ $labels.instance }} keeps failing"
          description: "The log of the node's container has pgBackRest's error."
      - alert: MtmBackupOld
        expr: mtm_problem{code="backup_old"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The full backup of {{ $labels.instance }} is overdue"
          description: "See pgbackrest info, and the log of the node's container. A node that does not serve takes no backup."
      - alert: MtmCertificateExpires
        expr: mtm_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 30 days"
          description: "Issue a new one with mtmctl cert."
      - alert: MtmNodeSlow
        expr: mtm_node_slow_seconds > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} finds node {{ $labels.node }} slow ({{ $labels.symptom }}: {{ $value }} s)"
          description: "Check the disks, load and network of that node. mtmctl status shows whether it is excluded."
      - alert: MtmNodeKeptOut
        expr: mtm_node_kept_out_seconds > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is kept out until it has been stable for {{ $value }} s"
          description: "It was slow, or was lost repeatedly. mtmctl status names the cause."
      - alert: MtmCommitsHang
        expr: mtm_commit_hang_seconds > 0 and on (job, instance) mtm_problem{code="commits_hang",severity="critical"}
        labels: {severity: critical}
        annotations:
          summary: "Commits on {{ $labels.instance }} have waited {{ $value }} s for node {{ $labels.node }}"
          description: "See mtm.locks, and the disks and load of that node."
      - alert: MtmSlowCommits
        expr: histogram_quantile(0.99, rate(mtm_commit_phase_seconds_bucket{phase="total"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the commits on {{ $labels.instance }} take over a second"
          description: "The status page shows which phase is slow."
