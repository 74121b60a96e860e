from django.apps import AppConfig


class MortarMQConfig(AppConfig):
    name = "mortarmq.django"
    label = "mortarmq"
    verbose_name = "MortarMQ"
