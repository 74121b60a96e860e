-- The outbox of MortarMQ, for PostgreSQL 13 or later. A row is a job to publish.
CREATE TABLE IF NOT EXISTS mortarmq_outbox (
    id         bigint GENERATED ALWAYS AS IDENTITY,
    queue      text COLLATE "C" NOT NULL,
    value      text NOT NULL,
    key        text COLLATE "C",
    options    jsonb, -- as in a batch over HTTP: {"task": "mail.welcome", "delay_ms": "1h"}
    new_queue  jsonb, -- for a queue that does not exist: {"order": "key", "settings": {...}}
    message_id uuid NOT NULL DEFAULT gen_random_uuid(),
    created_at timestamptz NOT NULL DEFAULT clock_timestamp() CHECK (isfinite(created_at)),
    error      text, -- why the relay has parked the row
    PRIMARY KEY (queue, id),
    CONSTRAINT queue_is_empty_or_too_long CHECK (octet_length(queue) BETWEEN 1 AND 255),
    -- These two leave room for base64.
    CONSTRAINT key_is_too_long CHECK (octet_length(key) <= 340),
    CONSTRAINT value_is_too_large CHECK (octet_length(value) <= 22368256),
    CONSTRAINT options_are_too_large CHECK (octet_length(concat(options, new_queue)) <= 1048576)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000);

CREATE INDEX IF NOT EXISTS mortarmq_outbox_waiting
    ON mortarmq_outbox (queue, id) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS mortarmq_outbox_parked
    ON mortarmq_outbox ((queue || ' ' || key), id) WHERE error IS NOT NULL;

-- Its one row names the active relay.
CREATE TABLE IF NOT EXISTS mortarmq_outbox_lease (
    one        boolean PRIMARY KEY DEFAULT true CHECK (one),
    holder     text NOT NULL,
    expires_at timestamptz NOT NULL
);
