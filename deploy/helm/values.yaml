# Set these values under the key `gossipcar` in your own chart. The sidecar's log and `doctor` warn about unknown ones,
# and `helm template` lists them in UNKNOWN_CHART_VALUES. To unset a default, pass its null with --values or --set,
# because Helm 4.2.0 ignores a null in your chart's own values.

# A name, or {repository, tag}, which can also have `registry`, `digest` and `pullPolicy`. For that form, Helm prints
# "skipped value ... Not a table", which is about this default, and harmless.
image: gossipcar:latest

# Name of the headless Service, and so of the map; it may be a template. Changing it loses the map. Empty means
# `<release>-peers`, which all charts of a release share. For a new chart, set
# "{{ .Release.Name }}-{{ .Chart.Name }}-peers".
serviceName: ""

# Whether `gossipcar.service` also renders `<serviceName>-ready`, which lists only the ready pods. New nodes wait for
# these (READY_DNS_NAME), so a closed peer port stalls a rollout instead of losing the map. Set it to true.
readyService: false

# An existing Secret whose key `secret` holds the peer secret. Empty means no secret: nodes then admit the pods that the
# Service lists (docs/operate/security.md). The chart doesn't generate it, because Argo CD would replace it at each sync.
secretName: gossipcar-peers

# An existing Secret with `tls.crt`, `tls.key` and `ca.crt`, for mutual TLS between the pods. Empty means no TLS.
# For running pods, set or empty it in the steps of docs/operate/security.md#move-to-tls.
tlsSecretName: ""

# Size of the map, such as 128Mi. It sets MAX_STORE_BYTES, and the memory in `resources`. Empty changes neither.
mapSize: ""

# How the keys of your cache begin, each in quotes: ["db1:", "cache/"]. A full map then evicts only these. Sessions
# beside a cache with TTLs don't need it: see docs/use/sessions-and-cache.md#the-default-or-cache_prefixes.
# On the command line: --set 'gossipcar.cachePrefixes={db1:,cache/}'.
cachePrefixes: []

# A JSON file in your chart with the map's initial values, such as flags.json. Include `gossipcar.seedConfigMap` once.
seedFile: ""

# Text that goes before each key of the seed file, such as "flags/" for a file such as {"beta": true}.
seedPrefix: ""

# Prefixes whose keys follow the seed file, each in quotes: ["flags/"]. When the file changes, the nodes write its keys
# under these, and delete the others.
managedPrefixes: []

# Whether this release has the objects that are named after the map: the Services, the budget, the seed's ConfigMap,
# the PodMonitor and the alerts. If releases share a map, set this to true in only one.
sharedObjects: true

# Labels of the PodMonitor and the PrometheusRule. kube-prometheus-stack ignores both unless the label `release` names
# that chart's release.
monitoringLabels: {}

# The web address of docs/runbook.md in your clone of the repository, for the alerts' `runbook_url`.
runbookUrl: ""

# Alerts to leave out, such as [GossipcarNoPeers].
disabledAlerts: []

# Settings of the node (docs/reference/settings.md). Add `REDIS_PORT: 6379` or `MEMCACHED_PORT: 11211` for those ports.
# The ports, the probes and the Service follow PEER_PORT, HEALTH_PORT and PEER_TLS_CERT.
env:
  CLIENT_PORT: 80
  MAX_STORE_BYTES: 67108864

# Further mounts of your pod's volumes in the sidecar, as for CLIENT_TOKEN_FILE.
volumeMounts: []

# The memory follows `mapSize`, unless you set it; it doesn't follow MAX_STORE_BYTES in `env`. The defaults are written
# in Ki, so that the templates can tell them from your own 192Mi or 448Mi.
resources:
  requests:
    cpu: 50m
    memory: 196608Ki
  limits:
    memory: 458752Ki

# Meets the pod security standard `restricted`. It names no user, because OpenShift chooses one. If your pod has
# `runAsUser: 0`, add `runAsUser: 65532`.
securityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL
