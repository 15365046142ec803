"""The settings and `manage.py` of a project, whose task is in `django_jobs.py`."""

import os
import sys
from datetime import timedelta
from importlib import import_module
from urllib.parse import urlsplit

import django
import record
from django.core.management import call_command, execute_from_command_line
from django.db import connection
from django.utils import timezone

_URL = urlsplit(record.URL)
_LOGIN = {"HOST": _URL.hostname, "PORT": _URL.port, "USER": _URL.username, "PASSWORD": _URL.password}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": _URL.path[1:], **_LOGIN}}
INSTALLED_APPS = ["django_tasks_db"]
TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend", "QUEUES": ["default", "other"]}}
SECRET_KEY = "made-up"  # noqa: S105


def submit(name, seconds, queue, delay, priority):
    run_after = timezone.now() + timedelta(seconds=delay) if delay else None
    task = import_module("django_jobs").work.using(queue_name=queue, run_after=run_after, priority=priority)
    task.enqueue(name, seconds)
    connection.close()  # as at the end of a request


if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "django_app"
    if sys.argv[1:]:
        execute_from_command_line()
    else:
        django.setup()
        call_command("migrate", verbosity=0)
        record.take_orders(submit)
