#!/usr/bin/env bash
# The life of one job, over the HTTP API.
set -euo pipefail
queue=${MORTARMQ_URL:-http://127.0.0.1:7180}/v1/topics/thumbnails

call() { curl -sS --fail-with-body ${MORTARMQ_TOKEN:+--oauth2-bearer "$MORTARMQ_TOKEN"} "$@"; }
show() { jq -r '.items[] | "attempt \(.attempt): \(.value)"'; }

call -X PUT "$queue" -d '{"queue": true}' >/dev/null

# With an id, a publish is safe to repeat.
id=photo-17-$$
for _ in 1 2; do
  call "$queue/messages" -H "Idempotency-Key: $id" -d 'resize photo 17' |
    jq -r '"deduplicated: \(.deduplicated)"'
done

# The first attempt fails, and asks for another one in a second.
jobs=$(call -X POST "$queue/receive?wait=20s")
show <<<"$jobs"
call "$queue/nack" -d "$(jq '{receipts: [.items[].receipt], delay: "1s"}' <<<"$jobs")" >/dev/null

jobs=$(call -X POST "$queue/receive?wait=20s")
show <<<"$jobs"
call "$queue/ack" -d "$(jq '{receipts: [.items[].receipt]}' <<<"$jobs")" |
  jq -r '"failed acks: \(.failed)"'
