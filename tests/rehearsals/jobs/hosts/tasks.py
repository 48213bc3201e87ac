"""A Celery application, as in the manual. CELERY_BROKER_URL names its Redis database."""

import functools
import sys

from celery import Celery, signals
from quorate_locks import connect
from work import EVERY, OFFSET, bill, job_of

app = Celery("tasks")
app.conf.beat_schedule = {"invoices": {"task": "invoices", "schedule": 1.0}}
client = functools.cache(connect)


@app.task(name="invoices")
def invoices() -> bool:
    return job_of(client()).run_once(EVERY, bill, offset=OFFSET)


@app.task(name="retried", autoretry_for=(Exception,), default_retry_delay=10)
def retried() -> bool:
    print("the task has begun")
    return job_of(client()).run_once(EVERY, bill, offset=OFFSET)


@signals.worker_ready.connect
def announce(**_: object) -> None:
    print("the host is ready", file=sys.__stderr__, flush=True)
