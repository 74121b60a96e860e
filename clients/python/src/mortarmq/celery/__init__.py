"""Runs Celery on MortarMQ. Importing this module registers the transport.

    import mortarmq.celery

    broker_url = "mortarmq://127.0.0.1:7180"

Its interface is Celery's configuration, so it exports no names.
"""

from ._transport import register as _register

__all__: list[str] = []

_register()
