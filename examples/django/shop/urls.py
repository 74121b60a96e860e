from datetime import timedelta

import mortarmq
from django.db import transaction
from django.forms import modelform_factory
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect
from django.urls import path
from django.utils.html import format_html
from django.views.decorators.http import require_POST

from .models import Order
from .tasks import confirm, revenue

OrderForm = modelform_factory(Order, fields=["email", "total"])


@require_POST
@transaction.atomic
def place_order(request: HttpRequest) -> HttpResponse:
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    order = form.save()
    confirm.publish_on_commit(order.id, order.total, due=order.day + timedelta(days=14))
    return JsonResponse({"order": order.id}, status=201)


@require_POST
def start_report(request: HttpRequest) -> HttpResponse:
    return redirect(show_report, revenue.publish().id)


# A job's id can be guessed. A real shop stores who owns each, and checks that here.
def show_report(request: HttpRequest, id: str) -> HttpResponse:
    try:
        job = revenue.job(id)
        info = job.info()
        if info.has_ended:
            return HttpResponse(f"Revenue: {job.result()}\n")
    except (mortarmq.NotFoundError, mortarmq.InvalidError) as error:
        raise Http404 from error
    bar = "<progress></progress>"
    if info.progress:
        bar = format_html(
            '<progress value="{done}" max="{total}"></progress>', **info.progress
        )
    return HttpResponse(bar, headers={"Refresh": "1"})


urlpatterns = [
    path("orders", place_order),
    path("reports", start_report),
    path("reports/<id>", show_report),
]
