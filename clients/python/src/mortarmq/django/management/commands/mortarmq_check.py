import sys
from argparse import ArgumentParser, Namespace
from typing import Any

from django.core.management import BaseCommand

from ...._command.main import add_check_arguments, run_check


class Command(BaseCommand):
    help = "Says which living workflows this code would send down another path."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_check_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        if status := run_check("mortarmq.django._discovered:app", Namespace(**options)):
            sys.exit(status)
