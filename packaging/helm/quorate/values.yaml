# How many servers there are. Change it by `helm upgrade`, never by `kubectl scale`: every server has to be
# told of the others.
replicas: 3

# How many of them vote; the rest are observers, which serve clients and follow. Empty: all. Before you take
# servers away, take their votes away: voters=3, and once that is rolled out replicas=3.
voters:

image:
  repository: quorate
  # Empty: the chart's appVersion.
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

# Keys of zoo.cfg, without spaces in their values: maxClientCnxns: 0, tickTime: 2000 ...
config: {}

# A secret with the superuser's digest, user:base64(sha1(user:password)), in a key of this name.
superDigest:
  secretName: ""
  key: superDigest

# More variables for the servers, in the form of a container's env.
extraEnv: []

persistence:
  # Without persistence, a replaced pod loses its data and resynchronises from its peers. If all pods lose their data,
  # they wait until you run `quorate bootstrap --container` in each.
  enabled: true
  size: 8Gi
  # Empty: the cluster's default.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  # What becomes of the volumes of servers that are taken away: Retain or Delete.
  whenScaled: Retain

service:
  type: ClusterIP
  annotations: {}

tls:
  # TLS for clients, on port 2281.
  clients: false
  # Whether port 2181, without TLS, stays open beside it.
  keepPlainPort: true
  # Whether clients need a certificate: none, want or need.
  clientAuth: none
  # TLS between the servers.
  servers: false
  # Servers also take each other without TLS: set it for one upgrade before and after `servers` changes.
  serversMayBePlain: false
  # Who signs, if cert-manager is to make the certificate: name, and kind if it is no Issuer.
  issuerRef: {}
  # Or a secret that is there, with tls.crt, tls.key and ca.crt.
  secretName: ""

etcd:
  # etcd's API, on port 2379; with TLS if tls.clients is on. It rules out going back to a release without it.
  enabled: false

metrics:
  # Prometheus' format, on port 7000.
  enabled: true
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}

# Only the ensemble's own pods reach the port for servers.
networkPolicy:
  enabled: true

disruptionBudget:
  enabled: true

resources:
  requests:
    cpu: 250m
    # All data is in memory.
    memory: 512Mi

# Two servers on one machine: preferred not to be, required not to be, or none, which does not care.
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
