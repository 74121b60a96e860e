"""The App with the tasks of all installed apps. Each process of a worker imports this first."""

import django
from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from ._app import app

__all__ = ["app"]

if not apps.ready:
    django.setup()
autodiscover_modules("tasks")
