# Set these values under the key `gossipcar` in your own chart.

image: gossipcar:latest

# Name of the headless Service, and so of the map. Empty means `<release>-peers`. Changing it loses the map.
serviceName: ""

# An existing Secret whose key `secret` holds the peer secret. Empty means no secret: nodes then admit the pods that the
# Service lists (docs/security.md).
secretName: gossipcar-peers

# Settings of the node (docs/configuration.md). Add `REDIS_PORT: 6379` or `MEMCACHED_PORT: 11211` to open those ports.
env:
  PEER_ADMISSION: discovered
  BOOTSTRAP_POLICY: strict
  CLIENT_PORT: 80
  MAX_STORE_BYTES: 67108864

# If you raise MAX_STORE_BYTES, raise the memory limit, too (docs/sizing.md).
resources:
  requests:
    cpu: 50m
    memory: 128Mi
  limits:
    memory: 512Mi
