"""Django has global state, so its project runs in a process of its own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.usefixtures("mortarmq_broker")
def test_worker_command_and_backend(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).with_name("project")), os.pathsep)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    script = "from jobs.check import check; check()"
    subprocess.check_call([sys.executable, "-m", "django", "shell", "-c", script], cwd=tmp_path)
