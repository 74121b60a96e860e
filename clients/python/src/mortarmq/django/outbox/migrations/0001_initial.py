from importlib.resources import files
from typing import Any

from django.db import migrations


class RunOnPostgreSQL(migrations.RunSQL):
    """Skips other databases, such as the SQLite of a project's tests."""

    def database_forwards(self, app_label: str, schema_editor: Any, *args: Any, **kw: Any) -> None:
        if schema_editor.connection.vendor == "postgresql":
            super().database_forwards(app_label, schema_editor, *args, **kw)


class Migration(migrations.Migration):
    initial = True
    operations = (
        RunOnPostgreSQL(
            files(__package__).joinpath("0001_initial.sql").read_text(encoding="utf-8"),
            ["DROP TABLE IF EXISTS mortarmq_outbox", "DROP TABLE IF EXISTS mortarmq_outbox_lease"],
        ),
    )
