"""The application for Celery's worker. As a program it publishes."""

from celery import Celery
from driver import ADDR, UNDER_WAY, count, publish_for_ever

app = Celery(broker=f"redis://{ADDR}")
app.conf.broker_pool_limit = UNDER_WAY


@app.task(name="job", ignore_result=True)
def job(value: str) -> None:
    count(value)


if __name__ == "__main__":
    publish_for_ever(job.delay)
