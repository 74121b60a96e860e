from datetime import date
from decimal import Decimal

from django.core import mail
from django.test import TestCase
from mortarmq.django import app
from mortarmq.testing import Simulation

from .models import Order
from .tasks import forget_old_orders


class ShopTest(TestCase):
    def test_an_order_is_confirmed_after_its_commit(self) -> None:
        with app.testing() as t:
            with self.captureOnCommitCallbacks(execute=True):
                self.client.post("/orders", {"email": "a@example.com", "total": "9.90"})
                self.assertEqual(t.jobs, [])
            self.assertEqual(t.jobs[0].arguments["total"], Decimal("9.90"))
            t.drain()
        self.assertIn("Please pay 9.90", mail.outbox[0].body)

    def test_old_orders_are_forgotten(self) -> None:
        Order.objects.create(email="a@example.com", total=1)
        Order.objects.update(day=date(2000, 1, 1))
        with app.testing() as t:
            forget_old_orders.publish()
            t.drain()
        self.assertFalse(Order.objects.exists())

    def test_a_crash_loses_no_confirmation(self) -> None:
        def scenario(sim: Simulation) -> None:
            sim.database()
            self.client.post("/orders", {"email": "a@example.com", "total": "9.90"})
            sim.run()
            self.assertEqual(Order.objects.count(), 1)
            self.assertIn(len(mail.outbox), (1, 2))  # a crash may repeat the mail

        app.simulate(scenario)
