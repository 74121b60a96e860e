"""A Django project in one file, with a healthy task and some that harm their process."""

import ctypes
import json
import os
import re
import resource
import subprocess
import time
from pathlib import Path

import django
import sentry_sdk
from django import db
from django.conf import settings

import mortarmq

database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "CONN_MAX_AGE": None}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["mortarmq.django"])
django.setup()

from mortarmq.django import app  # noqa: E402


class ToFile(sentry_sdk.Transport):
    def capture_envelope(self, envelope: sentry_sdk.envelope.Envelope) -> None:
        if event := envelope.get_event():
            with open("sentry", "a") as file:
                file.write(json.dumps(event.get("tags", {})) + "\n")


sentry_sdk.init(transport=ToFile(), auto_enabling_integrations=False)
leaked = []


@app.task
def healthy(number: int) -> None:
    try:
        with db.connection.cursor() as cursor:
            cursor.execute("insert into healthy values (%s)", [number])
    except db.OperationalError as error:
        # Its only attempt must not go to the database's restart.
        raise mortarmq.RetryLater(0.5, count_attempt=False) from error


@app.task(timeout=1)
def sleeps() -> None:
    subprocess.run(["sleep", "3600"], check=True)


@app.task(timeout=1)
def spins() -> None:
    subprocess.Popen(["sleep", "3600"])
    Path("spinning").touch()
    re.match(r"(a+)+b", "a" * 100)


@app.task
def segfaults() -> None:
    if os.fork() == 0:  # this keeps the link to the supervisor open
        time.sleep(3600)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


@app.task(timeout=1)
def leaks() -> None:
    leaked.append(b"x" * (200 << 20))
    while True:
        leaked.append(b"x" * (1 << 20))
        time.sleep(0.5)
