# Adds backups in a bucket to one/compose.yaml or three/compose.yaml; see
# docs/operate/containers.md.
services:
  backup:
    image: ${MORTARMQ_IMAGE:-mortarmq}
    entrypoint: [mortarmq, backup]
    command:
      - ${BACKUP_URL:?set it to s3://BUCKET/PREFIX}
      - --every=${BACKUP_EVERY:-1m}
      - --keep=${BACKUP_KEEP:?set it to an age such as 30d, or to all}
    environment:
      - MORTARMQ_ADMIN=${BACKUP_ADMIN:-mortarmq:7190}
      # These are passed on if your shell has them.
      - AWS_ACCESS_KEY_ID
      - AWS_SECRET_ACCESS_KEY
      - AWS_SESSION_TOKEN
      - AWS_REGION
      - AWS_ENDPOINT_URL
      - AWS_EC2_METADATA_DISABLED
    healthcheck: {disable: true} # that of the image asks for a broker
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
