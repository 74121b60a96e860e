from argparse import ArgumentParser
from typing import Any

from django.core.management import BaseCommand, CommandError

from ...._errors import MortarMQError


class Command(BaseCommand):
    help = "Overwrites the settings of queues and the schedules that the tasks declare."

    def add_arguments(self, parser: ArgumentParser) -> None:
        text = "remove this project's schedules that it no longer declares"
        parser.add_argument("--prune", action="store_true", help=text)

    def handle(self, *args: Any, **options: Any) -> None:
        from ..._discovered import app

        try:
            for line in app.sync(prune=options["prune"]):
                self.stdout.write(line)
        except (MortarMQError, ValueError) as error:
            raise CommandError(error) from error
