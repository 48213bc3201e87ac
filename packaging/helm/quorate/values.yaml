# As a dependency, the chart also accepts `global`, and `enabled` for the parent's `condition`.

# Number of servers. Change it with `helm upgrade`, never with `kubectl scale`, which does not update the list of
# peers that every server needs.
replicas: 3

# Number of voting servers; if empty, all servers vote. The rest are observers, which replicate and serve clients.
# Scale down in two upgrades: for example, first set voters=3, and after that has rolled out, set replicas=3.
voters:

image:
  repository: quorate
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# A pod with an empty volume joins the ensemble, but never creates one (db.autocreate=false). At install, a Job
# bootstraps the ensemble once, and only if every server reports an empty volume. Tools that use `helm template`, such
# as Argo CD, render every revision as an install: set enabled to false after the first sync.
bootstrap:
  enabled: true
  resources:
    requests:
      cpu: 10m
      memory: 32Mi

# Additional zoo.cfg keys, such as {maxClientCnxns: 0, tickTime: 2000}. Values must not contain spaces.
# Nested keys are joined with dots, so `--set config.quorate.historyHours=24` sets quorate.historyHours.
# Quote integers of 2^53 and more, which Helm would round.
config: {}

# The Secret, and the key in it, that holds the superuser's digest: user:base64(sha1(user:password)).
superDigest:
  secretName: ""
  key: superDigest

# Additional environment variables for the servers, in the format of a container's `env` list.
extraEnv: []

# Additional volumes for the servers, such as a Secret with a keytab and a JAAS file, in the formats of a pod's
# `volumes` and a container's `volumeMounts`. A mount at /tmp replaces the chart's emptyDir.
extraVolumes: []
extraVolumeMounts: []

# One entry for each pod, in the order of their ordinals. Pods beyond a list have no zone, or priority 1.
placement:
  # The zone that each pod runs in, such as [eu-west-1a, eu-west-1b, eu-west-1c]. `quorate health` then reports which
  # zones may be lost. This does not schedule the pods: use topologySpreadConstraints.
  zones: []
  # From 0 to 100, such as [2, 1, 0]. Leadership moves to the healthy voter with the highest priority.
  leaderPriorities: []

persistence:
  # Without persistence, a replaced pod loses its data and resynchronises from its peers. If all pods lose their data,
  # they wait until you run `quorate bootstrap --container` in each.
  enabled: true
  # The capacity for data is about a quarter of this, or half of the memory limit if that is less.
  size: 8Gi
  # Defaults to the cluster's default StorageClass.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  # Retention policy for the volumes of servers removed by scaling down: Retain or Delete.
  whenScaled: Retain

# Every server backs itself up to /backups, verifies each file, and deletes its oldest. See docs/guides/helm.md.
backup:
  enabled: false
  intervalSeconds: 86400
  # The number of backups that each server keeps.
  kept: 7
  # A ReadWriteMany claim that all pods share. Without one, each pod gets a volume of its own. Adding those to an existing
  # release takes more than an upgrade: follow "A claim for each pod" in the guide.
  existingClaim: ""
  size: 8Gi
  # Defaults to the cluster's default StorageClass.
  storageClass: ""

maintenance:
  # Ordinals of pods, such as [2], that start without their server, so that `kubectl exec` can restore, recover or set aside
  # their data. A running server is not affected until you delete its pod. It starts once its ordinal is removed.
  pods: []

service:
  type: ClusterIP
  annotations: {}

tls:
  # Serve clients over TLS on port 2281.
  clients: false
  # Keep port 2181 open when tls.clients is true. It then accepts both plaintext and TLS.
  keepPlainPort: true
  # Whether clients need a certificate: none, want or need.
  clientAuth: none
  # Use TLS between servers.
  servers: false
  # Accept both plaintext and TLS from peers. To change tls.servers without downtime, use three upgrades: enable this
  # value, change tls.servers, then disable this value.
  serversMayBePlain: false
  # Serve the admin port, with the console and the probes, over TLS only.
  admin: false
  # Require a client certificate on the admin port, except for the probes.
  adminClientAuth: false
  # Serve the metrics port over TLS only.
  metrics: false
  # Require a client certificate on the metrics port. Give Prometheus one in metrics.serviceMonitor.tlsConfig.
  metricsClientAuth: false
  # The cert-manager issuer that signs the servers' certificate. Set `name`, and also `kind` unless it is an Issuer.
  issuerRef: {}
  # An existing Secret with tls.crt, tls.key and ca.crt, to use instead of cert-manager.
  secretName: ""

etcd:
  # Serve the etcd v3 API on port 2379, over TLS if tls.clients is true. Enabling the API prevents a rollback to a
  # release that lacks it.
  enabled: false

metrics:
  # Serve Prometheus metrics on port 7000.
  enabled: true
  # With backup.enabled, this also creates a PrometheusRule, with the same labels, that fires when backups stop.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
    # With tls.metrics, additions to the endpoint's tlsConfig, such as `cert` and `keySecret`.
    tlsConfig: {}
  # Install all supplied alerts for this release, as a PrometheusRule with the ServiceMonitor's labels.
  prometheusRule:
    enabled: false

# Allow only the ensemble's own pods to reach the peer port (2888).
networkPolicy:
  enabled: true

disruptionBudget:
  enabled: true

resources:
  requests:
    cpu: 250m
    # Each server keeps all data in memory, so raise this request as the data grows.
    memory: 512Mi

# The memory limit while `resources` has the default memory request and no memory limit; empty for none. If you change
# the request, set resources.limits.memory too: without a limit, a server sizes its capacity by the node's memory.
defaultMemoryLimit: 2Gi

rollout:
  # Kubernetes restarts ready pods even while another is down, which can cost the quorum. With true, an upgrade in that
  # state restarts no pod; run it again once all pods are ready. Helm needs permission to get pods.
  holdWhileDegraded: true
  # Make the API server refuse such a restart at any time: also after `helm rollback`, with tools that use
  # `helm template`, and when a pod fails during a rollout. Recommended, but it needs Kubernetes 1.30 and permission to
  # create a ValidatingAdmissionPolicy, which is cluster-scoped.
  admissionPolicy: false

# Omit runAsUser, runAsGroup and fsGroup, which are 1000 by default, so that a platform such as OpenShift assigns them.
platformAssignsUser: false

# Fields to add or replace in the securityContext of all pods, such as {runAsUser: 2000, fsGroup: 2000}. If you change
# runAsUser for existing volumes, change fsGroup too, so that Kubernetes makes their files accessible.
podSecurityContext: {}

# Pod anti-affinity that keeps servers on separate nodes: preferred, required or none.
antiAffinity: preferred
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

clusterDomain: cluster.local
terminationGracePeriodSeconds: 60
nameOverride: ""
fullnameOverride: ""
