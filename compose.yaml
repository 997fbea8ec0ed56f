# Five nodes that share a map: docker compose up --build
# They are at http://localhost:8001 to http://localhost:8005. For three nodes, add --scale node=3.
services:
  node:
    build: .
    image: gossipcar
    scale: 5
    # Docker kills containers after 10 s by default, but a node may need 25 s (STOP_SECONDS) to hand over its entries.
    stop_grace_period: 30s
    environment:
      # Docker's DNS returns the addresses of all containers of this service, so nodes find each other.
      SERVICE_DNS_NAME: node
      # Docker can't publish ports of a container's loopback interface. Other containers in this network can use the
      # map, too, so don't add containers that you don't trust.
      CLIENT_HOST: 0.0.0.0
      # The Redis port, for other containers of this network: redis://node:6379.
      REDIS_PORT: 6379
      # Lock and rate-limit libraries need Lua scripts, which are off by default on a port that is open without a token.
      REDIS_SCRIPTS: "on"
      # The memcached port, for other containers of this network: node:11211.
      MEMCACHED_PORT: 11211
    ports:
      # Each container gets a free port, which is open only on this machine, because the map has no access control.
      - "127.0.0.1:8001-8005:80"
    # As in Kubernetes: the node writes no files and needs no privileges.
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
