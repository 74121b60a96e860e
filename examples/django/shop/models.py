from uuid import uuid4

from django.db import models


class Order(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid4)
    email = models.EmailField()
    total = models.DecimalField(max_digits=8, decimal_places=2)
    day = models.DateField(auto_now_add=True)
