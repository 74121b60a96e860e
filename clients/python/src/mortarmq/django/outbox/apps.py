from django.apps import AppConfig


class OutboxConfig(AppConfig):
    name = "mortarmq.django.outbox"
    label = "mortarmq_outbox"
    verbose_name = "MortarMQ outbox"
