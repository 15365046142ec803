import jobs
from celery import Celery

app = Celery()
app.task(jobs.work, name="work")
