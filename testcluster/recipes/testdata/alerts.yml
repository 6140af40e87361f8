# Input of "promtool test rules".
rule_files: [../../../packaging/monitoring/mtm-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy node raises nothing
    interval: 1m
    input_series:
      - {series: 'up{job="mtm",instance="a"}', values: 1x40}
      - {series: 'mtm_build_info{job="mtm",instance="a",cluster="c"}', values: 1x40}
      - {series: 'mtm_online{job="mtm",instance="a"}', values: 1x40}
      - {series: 'mtm_postgres_up{job="mtm",instance="a"}', values: 1x40}
      - {series: 'mtm_peer_connected{job="mtm",instance="a",peer="2"}', values: 1x40}
      - {series: 'mtm_referee_reachable{job="mtm",instance="a"}', values: 1x40}
      - {series: 'mtm_in_doubt{job="mtm",instance="a"}', values: 0x40}
      - {series: 'mtm_bytes_behind{job="mtm",instance="a"}', values: 5000-100x40}
      - {series: 'mtm_scrub_age_seconds{job="mtm",instance="a"}', values: 600000x40}
      - {series: 'mtm_paused{job="mtm",instance="a"}', values: 0x40}
      - {series: 'mtm_generation{job="mtm",instance="a"}', values: 1x30 2 3x9}
      - {series: 'mtm_disk_free_bytes{job="mtm",instance="a",disk="postgres"}', values: 50x40}
      - {series: 'mtm_disk_size_bytes{job="mtm",instance="a",disk="postgres"}', values: 100x40}
      - {series: 'mtm_certificate_expiry_timestamp_seconds{job="mtm",instance="a"}', values: 9000000x40}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 40m, exp_samples: []}
  - name: each fault raises its alert
    interval: 1m
    input_series:
      - {series: 'up{job="mtm",instance="b"}', values: 0x40}
      - {series: 'mtm_build_info{job="mtm",instance="a",cluster="c"}', values: 1x40}
      - {series: 'mtm_build_info{job="mtm",instance="b",cluster="vanished"}', values: 1x5}
      - {series: 'mtm_online{job="mtm",instance="a"}', values: 0x40}
      - {series: 'mtm_postgres_up{job="mtm",instance="a"}', values: 0x40}
      - {series: 'mtm_peer_connected{job="mtm",instance="a",peer="2"}', values: 0x40}
      - {series: 'mtm_referee_reachable{job="mtm",instance="a"}', values: 0x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="incidents",severity="critical"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="too_far_behind",severity="warning"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="commits_hang",severity="critical"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="archive_behind",severity="warning"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="backup_failed",severity="warning"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="a",code="backup_old",severity="warning"}', values: 1x40}
      - {series: 'mtm_problem{job="mtm",instance="retried",code="backup_failed",severity="warning"}', values: _x35 1x5}
      - {series: 'mtm_commit_hang_seconds{job="mtm",instance="a",node="2"}', values: 70x40}
      - {series: 'mtm_node_slow_seconds{job="mtm",instance="a",node="3",symptom="postgres"}', values: 2x40}
      - {series: 'mtm_node_kept_out_seconds{job="mtm",instance="a",node="3"}', values: 8x40}
      - {series: 'mtm_problem{job="mtm",instance="out",code="kept_out",severity="warning"}', values: 1x40}
      - {series: 'mtm_bytes_behind{job="mtm",instance="out"}', values: 5000x40}
      - {series: 'mtm_in_doubt{job="mtm",instance="a"}', values: 2x40}
      - {series: 'mtm_bytes_behind{job="mtm",instance="a"}', values: 5000+100x40}
      - {series: 'mtm_scrub_age_seconds{job="mtm",instance="a"}', values: 1300000x40}
      - {series: 'mtm_paused{job="mtm",instance="a"}', values: 1x40}
      - {series: 'mtm_generation{job="mtm",instance="a"}', values: 1+1x40}
      - {series: 'mtm_disk_free_bytes{job="mtm",instance="a",disk="postgres"}', values: 5x40}
      - {series: 'mtm_disk_size_bytes{job="mtm",instance="a",disk="postgres"}', values: 100x40}
      - {series: 'mtm_certificate_expiry_timestamp_seconds{job="mtm",instance="a"}', values: 90000x40}
      - {series: 'mtm_commit_phase_seconds_bucket{job="mtm",instance="a",phase="total",le="1"}', values: 0+50x40}
      - {series: 'mtm_commit_phase_seconds_bucket{job="mtm",instance="a",phase="total",le="2"}', values: 0+100x40}
      - {series: 'mtm_commit_phase_seconds_bucket{job="mtm",instance="a",phase="total",le="+Inf"}', values: 0+100x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="MtmDaemonDown"}', value: 1}
          - {labels: '{alertname="MtmClusterDown"}', value: 2}
          - {labels: '{alertname="MtmNodeNotServing"}', value: 1}
          - {labels: '{alertname="MtmPostgresDown"}', value: 1}
          - {labels: '{alertname="MtmLinkDown"}', value: 1}
          - {labels: '{alertname="MtmRefereeUnreachable"}', value: 1}
          - {labels: '{alertname="MtmNodesMayDiffer"}', value: 1}
          - {labels: '{alertname="MtmScrubOverdue"}', value: 1}
          - {labels: '{alertname="MtmNodeNeedsCopy"}', value: 1}
          - {labels: '{alertname="MtmTransactionsInDoubt"}', value: 1}
          - {labels: '{alertname="MtmNotCatchingUp"}', value: 1}
          - {labels: '{alertname="MtmElectionsPaused"}', value: 1}
          - {labels: '{alertname="MtmMembershipFlaps"}', value: 1}
          - {labels: '{alertname="MtmDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="MtmArchivingFails"}', value: 1}
          - {labels: '{alertname="MtmBackupFailed"}', value: 1}
          - {labels: '{alertname="MtmBackupOld"}', value: 1}
          - {labels: '{alertname="MtmCertificateExpires"}', value: 1}
          - {labels: '{alertname="MtmNodeSlow"}', value: 1}
          - {labels: '{alertname="MtmNodeKeptOut"}', value: 1}
          - {labels: '{alertname="MtmCommitsHang"}', value: 1}
          - {labels: '{alertname="MtmSlowCommits"}', value: 1}
