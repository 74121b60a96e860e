import base64
import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import until
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from mortarmq import AuthError, Client, Job
from mortarmq.testing import Broker

ISSUER = "https://issuer.invalid"
KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwt(seconds: int, subject: str = "pod") -> str:
    claims = {"iss": ISSUER, "aud": "mq", "sub": subject, "exp": int(time.time()) + seconds}
    header = '{ "alg": "EdDSA" }'  # with the space, the token does not begin with eyJ
    text = ".".join(encode(part.encode()) for part in (header, json.dumps(claims)))
    return f"{text}.{encode(KEY.sign(text.encode()))}"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    users = tmp_path_factory.mktemp("jwt") / "users"
    key = {"kty": "OKP", "crv": "Ed25519", "x": encode(KEY.public_key().public_bytes_raw())}
    users.with_name("keys").write_text(json.dumps({"keys": [key]}))
    rule = {"issuer": ISSUER, "audience": "mq", "claims": {"sub": "pod"}}
    user = {"name": "app", "oidc": rule, "create": ">", "publish": ">", "consume": ">"}
    issuer = {"url": ISSUER, "keys_file": "keys"}
    users.write_text(json.dumps({"issuers": [issuer], "users": [user]}))
    with Broker("--users-file", str(users)) as broker:
        yield broker


def test_late_renewal(broker: Broker, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Goal: a worker, its job and a stream reader outlast a token that is renewed too late."""
    file, renewed, written = tmp_path / "token", threading.Event(), []
    file.write_text(jwt(3600))

    def handle(job: Job) -> int:
        while not renewed.wait(0.05):
            written.append(len(written))
            job.write(written[-1])
        return job.attempt

    with Client(broker.url, token_file=file) as client, ThreadPoolExecutor() as pool:
        queue = client.queue("jobs")
        job = queue.publish("x")
        with queue.worker(handle, lease="1h"):
            until(lambda: written)
            file.write_text(jwt(-3600))
            until(lambda: "no newer token" in caplog.text)
            events = pool.submit(list, job.stream())
            file.unlink()
            file.write_text(jwt(7200))
            renewed.set()
            assert job.result().json() == queue.publish("y").result().json() == 1
        assert [event.value for event in events.result() if event.type == "chunk"] == written
    assert "eyJ" not in caplog.text


def test_no_renewal_expected(broker: Broker, tmp_path: Path) -> None:
    """Goal: a fixed token that has expired, and a JWT that never worked, fail immediately."""
    file = tmp_path / "token"
    file.write_text(jwt(3600, "stranger"))
    for client in (Client(broker.url, token=jwt(-3600)), Client(broker.url, token_file=file)):
        file.unlink(missing_ok=True)  # which must not hide the broker's reason
        with client, pytest.raises(AuthError, match="AUTH_FAILED"):
            client.queue("jobs").info()
