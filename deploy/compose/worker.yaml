# Adds your application's worker to one/compose.yaml or three/compose.yaml; see
# docs/operate/containers.md.
services:
  worker:
    image: ${WORKER_IMAGE:?set it to the image of your application}
    # A list, so that no shell stands between Docker's SIGTERM and the worker.
    # With Node: [node_modules/.bin/mortarmq-worker, ./tasks.js, --concurrency=8]
    command: [python, -m, mortarmq, worker, "tasks:app", --concurrency=8]
    environment:
      MORTARMQ_URL: ${WORKER_URL:-http://mortarmq:7180}
    restart: unless-stopped
    stop_grace_period: 45s # 15 s more than the worker's --grace
