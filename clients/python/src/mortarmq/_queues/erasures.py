"""Builds the requests for erasures, and parses their status."""

from __future__ import annotations

import base64
from collections.abc import Sequence
lazy import secrets

from .._errors import InvalidError
from .._handler_key import digest_key
from .._info import ErasureInfo
from .._job import mistake
from .._values import JSON, read_handler_key
from .held import HeldJob


def erasure_body(
    key: str | bytes | None,
    job: str | None,
    topics: Sequence[str],
    published: str | None,
    id: str | None,
) -> JSON:
    """Return the body of an erasure. It always has an id, so that the request can be retried."""
    if isinstance(topics, str) and topics != "all":
        raise InvalidError(f'topics is a list of names, such as [{topics!r}], or "all"')
    if not isinstance(key, str | bytes | None):
        raise InvalidError(f"key is text or bytes, not {type(key).__name__}")
    data = key.encode() if isinstance(key, str) else key or b""
    return {
        "id": id or secrets.token_hex(16),
        "key": base64.b64encode(data).decode(),
        "key_encoding": "base64",
        "job": job,
        "published": published,
        **({"all": True} if topics == "all" else {"topics": list(topics)}),
    }


def refuse_own_erasure(body: JSON, job: HeldJob) -> None:
    """Raise if the erasure would cancel `job`, which would get no retry and no dead letter."""
    has_digest = read_handler_key(job.item) == digest_key(base64.b64decode(body["key"]))
    has_key = has_digest and (job.item.get("key") or body["published"] == "erase")
    is_in_scope = body.get("all") or job.queue in body["topics"]
    if is_in_scope and (has_key or job.id == body["job"]):
        cure = "give the job or the event that starts the erasure another key"
        raise mistake(InvalidError(f"this job would erase itself, and never finish: {cure}"))


def read_erasure(raw: JSON) -> ErasureInfo:
    return ErasureInfo(raw["id"], raw["state"], raw["removed"], raw.get("waits_for", []), raw)
