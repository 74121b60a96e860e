# Three nodes on one machine, for development; see docs/operate/containers.md. They ask
# for no token, so their ports are for this machine only.
name: mortarmq-cluster

x-node: &node
  image: ${MORTARMQ_IMAGE:-mortarmq}
  environment:
    # A node finds itself here by its host name. Clients on this machine reach
    # the leader at the address behind the slash. For clients in containers a
    # follower relays.
    MORTARMQD_PEERS: node1/127.0.0.1:7181,node2/127.0.0.1:7182,node3/127.0.0.1:7183
    MORTARMQD_CLUSTER_SECRET_FILE: /cluster-secret
    MORTARMQD_ALLOW_ANONYMOUS: "true"
  configs: [cluster-secret]
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 15s # a leader hands over, and connections drain

services:
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:7171:7180", "127.0.0.1:7181:7188", "127.0.0.1:7191:7190"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:7172:7180", "127.0.0.1:7182:7188", "127.0.0.1:7192:7190"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:7173:7180", "127.0.0.1:7183:7188", "127.0.0.1:7193:7190"]
    volumes: ["node3:/data"]

configs:
  cluster-secret:
    content: ${MORTARMQ_CLUSTER_SECRET:-for-development-only}

volumes:
  node1:
  node2:
  node3:
