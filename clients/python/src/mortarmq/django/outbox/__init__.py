"""Add "mortarmq.django.outbox" to INSTALLED_APPS, and `migrate` creates the outbox's tables."""
