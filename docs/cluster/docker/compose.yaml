# Three nodes for clients on this host. See "With docker compose" in ../README.md.
name: mortarmq

x-node: &node
  build:
    context: ../../..
    dockerfile: docs/cluster/docker/Dockerfile
  configs: [node.json]
  secrets: [cluster, digests]
  restart: unless-stopped
  stop_grace_period: 15s # a leader hands over, and connections drain

services:
  node1:
    <<: *node
    command: --config /node.json --node-id 1
    ports: ["127.0.0.1:7181:7188", "127.0.0.1:7191:7190"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: --config /node.json --node-id 2
    ports: ["127.0.0.1:7182:7188", "127.0.0.1:7192:7190"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: --config /node.json --node-id 3
    ports: ["127.0.0.1:7183:7188", "127.0.0.1:7193:7190"]
    volumes: ["node3:/data"]

configs:
  node.json: {file: node.json}

secrets:
  cluster: {file: secrets/cluster}
  digests: {file: secrets/digests}

volumes:
  node1:
  node2:
  node3:
