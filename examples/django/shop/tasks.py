from datetime import date, timedelta
from decimal import Decimal
from uuid import UUID

from django.core.mail import send_mail
from django.utils.timezone import localdate
from mortarmq import current_job
from mortarmq.django import app

from .models import Order

app.queue("mail", max_rate="10/s")


@app.task(queue="mail", attempts=8, timeout="2m")
def confirm(order: UUID, total: Decimal, due: date) -> None:
    email = Order.objects.get(id=order).email
    send_mail("Your order", f"Please pay {total:.2f} by {due:%d %B}.", None, [email])


@app.task(timeout="1h")
def revenue() -> Decimal:
    job = current_job()
    orders = Order.objects.all()
    total = Decimal()
    for done, order in enumerate(orders):
        job.progress({"done": done, "total": len(orders)})
        job.sleep(1)  # the slow work
        total += order.total
    return total


@app.task(cron="0 2 * * *", tz="Europe/Berlin")
async def forget_old_orders() -> None:
    await Order.objects.filter(day__lt=localdate() - timedelta(days=365)).adelete()
