# One node for development; see docs/operate/containers.md. It asks for no token, so
# its ports are for this machine only.
name: mortarmq

services:
  mortarmq:
    image: ${MORTARMQ_IMAGE:-mortarmq}
    environment:
      MORTARMQD_ALLOW_ANONYMOUS: "true"
    ports:
      - 127.0.0.1:7180:7180 # HTTP and SQS
      - 127.0.0.1:7188:7188 # clients
      - 127.0.0.1:7190:7190 # admin port and console
    volumes: ["data:/data"]
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
    stop_grace_period: 15s # connections drain

volumes:
  data:
