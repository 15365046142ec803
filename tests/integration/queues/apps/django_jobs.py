import record

try:
    from django.tasks import task
except ImportError:  # before Django 6
    from django_tasks import task


@task()
def work(name, seconds):
    record.work(name, seconds)
