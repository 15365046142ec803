import procrastinate
import record

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=record.URL))
work = app.task(name="work")(record.work)


def submit(name, seconds, queue, delay, priority):
    lock = "one" if name.startswith("locked") else None
    later = {"schedule_in": {"seconds": delay}} if delay else {}
    work.configure(queue=queue, lock=lock, priority=priority, **later).defer(name=name, seconds=seconds)


if __name__ == "__main__":
    with app.open():
        app.schema_manager.apply_schema()
        record.take_orders(submit)
