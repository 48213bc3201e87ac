# Prometheus alerting rules. They use ZooKeeper's metric names and also work with Apache ZooKeeper, except for
# the rules that query quorate_*. The scrape job must be named "zookeeper" or "quorate", or have the Helm chart's
# default name, such as "zk-quorate-metrics". Each job in each Kubernetes namespace is one ensemble.
groups:
  - name: zookeeper
    rules:
      - alert: ZookeeperServerDown
        expr: up{job=~"zookeeper|quorate|.*quorate.*-metrics"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: "Prometheus cannot scrape this server. Check its log. With one of three servers down, losing another stops all writes."

      - alert: ZookeeperNoLeader
        # A leader adds 1, every other server 0.
        expr: sum by (namespace, job) (clamp_max(leader_uptime{job=~"zookeeper|quorate|.*quorate.*-metrics"}, 1) or 0 * quorum_size{job=~"zookeeper|quorate|.*quorate.*-metrics"}) < 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The ensemble has no leader and cannot accept writes"
          description: "A majority of the voting servers must be up and connected. Each server's log shows what it is waiting for."

      - alert: ZookeeperSeveralLeaders
        expr: sum by (namespace, job) (clamp_max(leader_uptime{job=~"zookeeper|quorate|.*quorate.*-metrics"}, 1) or 0 * quorum_size{job=~"zookeeper|quorate|.*quorate.*-metrics"}) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} servers report being the leader"
          description: "The scraped servers form more than one ensemble. Compare their server.N lines and check the job's targets."

      - alert: ZookeeperFollowerBehind
        expr: synced_followers{job=~"zookeeper|quorate|.*quorate.*-metrics"} - quorum_size{job=~"zookeeper|quorate|.*quorate.*-metrics"} < -1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is the leader, but not all followers are in sync"
          description: "A server is down, partitioned or lagging. The ensemble still serves but tolerates fewer failures. Run quorate health to find the server."

      - alert: ZookeeperElections
        expr: increase(election_time_count{job=~"zookeeper|quorate|.*quorate.*-metrics"}[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leader elections in 15 minutes"
          description: "Check for disk stalls, network stalls and CPU starvation, which make a leader lose its leadership."

      - alert: ZookeeperSlowDisk
        expr: rate(fsynctime_sum{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) / rate(fsynctime_count{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) > 100
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: mean fsync latency is {{ $value | humanize }} ms"
          description: "Every write waits for an fsync. Put the log (dataLogDir) on a dedicated disk."

      - alert: ZookeeperSlowWrites
        expr: rate(updatelatency_sum{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) / rate(updatelatency_count{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) > 500
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: mean write latency is {{ $value | humanize }} ms"
          description: "Check quorate_write_seconds to see which stage is slow."

      - alert: ZookeeperDescriptors
        expr: open_file_descriptor_count{job=~"zookeeper|quorate|.*quorate.*-metrics"} / max_file_descriptor_count{job=~"zookeeper|quorate|.*quorate.*-metrics"} > 0.85
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Raise LimitNOFILE, or find the client that is opening too many connections."

      - alert: ZookeeperConnectionsRejected
        expr: increase(connection_rejected{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections"
          description: "A connection limit was reached: maxClientCnxns (per address) or maxCnxns (in total). Raise it, or find the client that is leaking connections."

      - alert: ZookeeperStatesDiffer
        expr: increase(digest_mismatches_count{job=~"zookeeper|quorate|.*quorate.*-metrics"}[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has diverged from the majority's state"
          description: "Its state digest differs from the majority's. Keep a copy of its dataDir, then restart it with an empty dataDir."

  - name: quorate
    rules:
      - alert: QuorateNotServing
        expr: quorate_serving{job=~"zookeeper|quorate|.*quorate.*-metrics"} < 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is running but not serving clients"
          description: "The server has lost its quorum, is waiting for one, or has a full disk. Its log and the srvr command give the reason."

      - alert: QuorateDiskFull
        expr: quorate_disk_full{job=~"zookeeper|quorate|.*quorate.*-metrics"} > 0
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full and the server is rejecting writes"
          description: "Free some space or enlarge the disk; the server resumes automatically. Meanwhile its clients use other servers that have free space."

      - alert: QuorateDiskFillsUp
        expr: predict_linear(quorate_disk_free_bytes{job=~"zookeeper|quorate|.*quorate.*-metrics"}[6h], 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: "This forecast is based on the last 6 hours. Free some space or enlarge the disk."

      - alert: QuorateSnapshotsFail
        expr: increase(snapshot_error_count{job=~"zookeeper|quorate|.*quorate.*-metrics"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots"
          description: "The disk is probably full. Free some space: the log keeps growing until a snapshot succeeds."

      - alert: QuorateArchiveFails
        expr: increase(quorate_archive_errors_total{job=~"zookeeper|quorate|.*quorate.*-metrics"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot write to its archive"
          description: "Check that quorate.archiveDir is mounted and has space. The archive gets a gap once the server purges its log."

      - alert: QuorateArchiveGap
        expr: delta(quorate_archive_gaps{job=~"zookeeper|quorate|.*quorate.*-metrics"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The archive of {{ $labels.instance }} has a new gap"
          description: "Moments in the gap cannot be restored from it. Run quorate snapshot verify on the archive, and raise quorate.historyHours."

      - alert: QuorateBackupOverdue
        expr: time() - quorate_backup_last_success_seconds{job=~"zookeeper|quorate|.*quorate.*-metrics"} > quorate_backup_interval_seconds{job=~"zookeeper|quorate|.*quorate.*-metrics"}
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A scheduled backup of {{ $labels.instance }} is more than an hour overdue"
          description: "Check the server's log, and that quorate.backupDir is mounted and has space."

      - alert: QuorateSessionsNearExpiry
        expr: rate(quorate_sessions_near_expiry_total{job=~"zookeeper|quorate|.*quorate.*-metrics"}[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Sessions on {{ $labels.instance }} are close to expiring"
          description: "Clients are silent for more than two thirds of their session timeout. Check them for garbage collection pauses, or raise the timeout."

      - alert: QuorateCertificateExpires
        expr: time() - quorate_certificate_renewal_due_seconds{job=~"zookeeper|quorate|.*quorate.*-metrics"} > 0
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} was due for renewal {{ $value | humanizeDuration }} ago"
          description: "Less than a quarter of its lifetime remains, and less than three weeks. Replace the certificate file; the server reloads it without a restart."

      - alert: QuorateReloadFails
        expr: quorate_reload_failures{job=~"zookeeper|quorate|.*quorate.*-metrics"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reload a certificate, revocation list or keytab"
          description: "The previous contents still apply, and a restart may fail. The server's log and quorate health name the file."

      - alert: QuorateDataNearMemoryLimit
        expr: quorate_stored_bytes{job=~"zookeeper|quorate|.*quorate.*-metrics"} / quorate_stored_capacity_bytes{job=~"zookeeper|quorate|.*quorate.*-metrics"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The data on {{ $labels.instance }} takes {{ $value | humanizePercentage }} of the ensemble's capacity"
          description: "At the capacity, writes that add data are rejected. Delete data, compact etcd's history, or enlarge the server that quorate health names."

      - alert: QuorateLockFlapping
        expr: max by (namespace, job, directory) (quorate_lock_recent_disruptions{job=~"zookeeper|quorate|.*quorate.*-metrics"}) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.directory }} lost its leader or holder {{ $value }} times in ten minutes"
          description: "Run quorate who --history with this path, or with --admin if the path is hidden, to see the causes."

      - alert: QuorateLockHasTwoHolders
        expr: max by (namespace, job, directory) (quorate_lock_conflict{job=~"zookeeper|quorate|.*quorate.*-metrics"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.directory }} has several holders"
          description: "Their libraries do not wait for each other. Run quorate who with this path, or with --admin if the path is hidden, and give all clients one naming scheme."

      - alert: QuorateSequenceNumbers
        expr: quorate_sequence_numbers_left{job=~"zookeeper|quorate|.*quorate.*-metrics"} < 200000000
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.directory }} is running out of sequence numbers"
          description: "{{ $value | humanize }} sequence numbers are left below 2^31. Beyond that, clients with 32-bit counters fail, and near 10^10 sequential creates are refused. Delete and recreate the directory to reset its counter."
