# promtool test rules alerts_test.yml
rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: a healthy ensemble is quiet
    interval: 1m
    input_series:
      - series: 'up{job="zookeeper",instance="a"}'
        values: "1x20"
      - series: 'leader_uptime{job="zookeeper",instance="a"}'
        values: "60000+60000x20"
      - series: 'quorum_size{job="zookeeper",instance="a"}'
        values: "3x20"
      - series: 'quorum_size{job="zookeeper",instance="b"}'
        values: "3x20"
      - series: 'synced_followers{job="zookeeper",instance="a"}'
        values: "2x20"
      - series: 'fsynctime_sum{job="zookeeper",instance="a"}'
        values: "0+600x20"
      - series: 'fsynctime_count{job="zookeeper",instance="a"}'
        values: "0+300x20"
      - series: 'quorate_serving{job="zookeeper",instance="a"}'
        values: "1x20"
    alert_rule_test:
      - { eval_time: 20m, alertname: ZookeeperServerDown }
      - { eval_time: 20m, alertname: ZookeeperNoLeader }
      - { eval_time: 20m, alertname: ZookeeperSeveralLeaders }
      - { eval_time: 20m, alertname: ZookeeperFollowerBehind }
      - { eval_time: 20m, alertname: ZookeeperSlowDisk }
      - { eval_time: 20m, alertname: QuorateNotServing }

  - name: a lost leader is noticed, and the server that does not serve
    interval: 1m
    input_series:
      - series: 'leader_uptime{job="zookeeper",instance="a"}'
        values: "60000 120000 stale"
      - series: 'quorum_size{job="zookeeper",instance="a"}'
        values: "3x10"
      - series: 'quorum_size{job="zookeeper",instance="b"}'
        values: "3x10"
      - series: 'quorate_serving{job="zookeeper",instance="b"}'
        values: "1 1 0x8"
    alert_rule_test:
      - eval_time: 5m
        alertname: ZookeeperNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper }
            exp_annotations:
              summary: "The ensemble has no leader and cannot accept writes"
              description: "A majority of the voting servers must be up and connected. Each server's log shows what it is waiting for."
      - eval_time: 5m
        alertname: QuorateNotServing
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper, instance: b }
            exp_annotations:
              summary: "b is running but not serving clients"
              description: "The server has lost its quorum, is waiting for one, or has a full disk. Its log and the srvr command give the reason."

  - name: each job in each namespace is one ensemble, and other jobs are ignored
    interval: 1m
    input_series:
      - { series: 'leader_uptime{job="zk-quorate-metrics",namespace="first"}', values: "60000x10" }
      - { series: 'leader_uptime{job="zk-quorate-metrics",namespace="second"}', values: "60000x10" }
      - { series: 'quorum_size{job="zk-quorate-metrics",namespace="leaderless"}', values: "3x10" }
      - { series: 'quorum_size{job="quorate"}', values: "3x10" }
      - { series: 'up{job="kube-state-metrics"}', values: "0x10" }
    promql_expr_test:
      - eval_time: 5m
        expr: count by (alertname, job, namespace) (ALERTS{alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="ZookeeperNoLeader",job="zk-quorate-metrics",namespace="leaderless"}', value: 1 }
          - { labels: '{alertname="ZookeeperNoLeader",job="quorate"}', value: 1 }

  - name: a full disk is noticed, and one that fills up a day before
    interval: 10m
    input_series:
      - series: 'quorate_disk_full{job="zookeeper",instance="a"}'
        values: "0x30 1x30"
      # 1 GiB in an hour, and 20 left at the end.
      - series: 'quorate_disk_free_bytes{job="zookeeper",instance="b"}'
        values: "32212254720-178956970x60"
      - series: 'quorate_disk_free_bytes{job="zookeeper",instance="c"}'
        values: "32212254720x60"
    alert_rule_test:
      - eval_time: 6h
        alertname: QuorateDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper, instance: a }
            exp_annotations:
              summary: "The disk of a is full and the server is rejecting writes"
              description: "Free some space or enlarge the disk; the server resumes automatically. Meanwhile its clients use other servers that have free space."
      - eval_time: 10h
        alertname: QuorateDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: b }
            exp_annotations:
              summary: "The disk of b will be full within a day"
              description: "This forecast is based on the last 6 hours. Free some space or enlarge the disk."

  - name: two leaders and a server that does not follow are noticed
    interval: 1m
    input_series:
      - series: 'leader_uptime{job="zookeeper",instance="a"}'
        values: "60000+60000x10"
      - series: 'leader_uptime{job="zookeeper",instance="b"}'
        values: "60000+60000x10"
      - series: 'quorum_size{job="zookeeper",instance="a"}'
        values: "3x10"
      - series: 'synced_followers{job="zookeeper",instance="a"}'
        values: "1x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: ZookeeperSeveralLeaders
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper }
            exp_annotations:
              summary: "2 servers report being the leader"
              description: "The scraped servers form more than one ensemble. Compare their server.N lines and check the job's targets."
      - eval_time: 6m
        alertname: ZookeeperFollowerBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "a is the leader, but not all followers are in sync"
              description: "A server is down, partitioned or lagging. The ensemble still serves but tolerates fewer failures. Run quorate health to find the server."

  - name: a certificate is renewed in time
    interval: 1m
    input_series:
      # One of a day, of which a quarter is left after 18 hours, and one that is renewed by then.
      - series: 'quorate_certificate_renewal_due_seconds{job="zookeeper",instance="a"}'
        values: "64800x1200"
      - series: 'quorate_certificate_renewal_due_seconds{job="zookeeper",instance="b"}'
        values: "64800x1000 122400x200"
    alert_rule_test:
      - eval_time: 18h
        alertname: QuorateCertificateExpires
        exp_alerts: []
      - eval_time: 19h
        alertname: QuorateCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "A certificate of a was due for renewal 1h 0m 0s ago"
              description: "Less than a quarter of its lifetime remains, and less than three weeks. Replace the certificate file; the server reloads it without a restart."

  - name: a slow disk and a state that differs are noticed
    interval: 1m
    input_series:
      - series: 'fsynctime_sum{job="zookeeper",instance="a"}'
        values: "0+60000x20"
      - series: 'fsynctime_count{job="zookeeper",instance="a"}'
        values: "0+300x20"
      - series: 'digest_mismatches_count{job="zookeeper",instance="a"}'
        values: "0x10 1x10"
    alert_rule_test:
      - eval_time: 15m
        alertname: ZookeeperSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "a: mean fsync latency is 200 ms"
              description: "Every write waits for an fsync. Put the log (dataLogDir) on a dedicated disk."
      - eval_time: 15m
        alertname: ZookeeperStatesDiffer
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper, instance: a }
            exp_annotations:
              summary: "a has diverged from the majority's state"
              description: "Its state digest differs from the majority's. Keep a copy of its dataDir, then restart it with an empty dataDir."

  - name: data that nears the memory limit is noticed
    interval: 1m
    input_series:
      - series: 'quorate_stored_bytes{job="zookeeper",instance="a"}'
        values: "700x10 900x10"
      - series: 'quorate_stored_capacity_bytes{job="zookeeper",instance="a"}'
        values: "1000x21"
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateDataNearMemoryLimit
        exp_alerts: []
      - eval_time: 20m
        alertname: QuorateDataNearMemoryLimit
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "The data on a takes 90% of the ensemble's capacity"
              description: "At the capacity, writes that add data are rejected. Delete data, compact etcd's history, or enlarge the server that quorate health names."

  - name: a new gap in the archive is noticed at once, and not for ever
    interval: 1m
    input_series:
      - series: 'quorate_archive_gaps{job="zookeeper",instance="a"}'
        values: "0x9 1x100"
    alert_rule_test:
      - { eval_time: 9m, alertname: QuorateArchiveGap }
      - eval_time: 10m
        alertname: QuorateArchiveGap
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "The archive of a has a new gap"
              description: "Moments in the gap cannot be restored from it. Run quorate snapshot verify on the archive, and raise quorate.historyHours."
      - { eval_time: 100m, alertname: QuorateArchiveGap }

  - name: backups that stop and a reload that keeps failing are reported
    interval: 1m
    input_series:
      - series: 'quorate_backup_last_success_seconds{job="zookeeper",instance="a"}'
        values: "0+60x100 6000x100"
      - series: 'quorate_backup_interval_seconds{job="zookeeper",instance="a"}'
        values: "600x201"
      - series: 'quorate_reload_failures{job="zookeeper",instance="a"}'
        values: "0 1 0 1x10"
    alert_rule_test:
      - { eval_time: 165m, alertname: QuorateBackupOverdue }
      - eval_time: 175m
        alertname: QuorateBackupOverdue
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "A scheduled backup of a is more than an hour overdue"
              description: "Check the server's log, and that quorate.backupDir is mounted and has space."
      - { eval_time: 7m, alertname: QuorateReloadFails }
      - eval_time: 9m
        alertname: QuorateReloadFails
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, instance: a }
            exp_annotations:
              summary: "a cannot reload a certificate, revocation list or keytab"
              description: "The previous contents still apply, and a restart may fail. The server's log and quorate health name the file."

  - name: a flapping election and two holders are each reported once for all servers
    interval: 1m
    input_series:
      - series: 'quorate_lock_recent_disruptions{job="zookeeper",instance="a",directory="/leader"}'
        values: "3 6"
      - series: 'quorate_lock_recent_disruptions{job="zookeeper",instance="b",directory="/leader"}'
        values: "3 6"
      - series: 'quorate_lock_conflict{job="zookeeper",instance="a"}'
        values: "0 stale"
      - series: 'quorate_lock_conflict{job="zookeeper",instance="a",directory="/lock"}'
        values: "_ 1"
    alert_rule_test:
      - { eval_time: 0m, alertname: QuorateLockFlapping }
      - { eval_time: 0m, alertname: QuorateLockHasTwoHolders }
      - eval_time: 1m
        alertname: QuorateLockFlapping
        exp_alerts:
          - exp_labels: { severity: warning, job: zookeeper, directory: /leader }
            exp_annotations:
              summary: "/leader lost its leader or holder 6 times in ten minutes"
              description: "Run quorate who --history with this path, or with --admin if the path is hidden, to see the causes."
      - eval_time: 1m
        alertname: QuorateLockHasTwoHolders
        exp_alerts:
          - exp_labels: { severity: critical, job: zookeeper, directory: /lock }
            exp_annotations:
              summary: "/lock has several holders"
              description: "Their libraries do not wait for each other. Run quorate who with this path, or with --admin if the path is hidden, and give all clients one naming scheme."
