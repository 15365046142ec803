import dramatiq
import record
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.brokers.redis import RedisBroker

if record.URL.startswith("amqp"):
    dramatiq.set_broker(RabbitmqBroker(url=record.URL, confirm_delivery=True))
else:
    dramatiq.set_broker(RedisBroker(url=record.URL, namespace=record.PREFIX or "dramatiq"))
actors = {
    queue: dramatiq.actor(record.work, actor_name=queue, queue_name=queue)
    for queue in ("default", "second", "other")
}


def submit(name, seconds, queue, delay, priority):
    actors[queue].send_with_options(args=(name, seconds), delay=int(delay * 1000) or None)


if __name__ == "__main__":
    record.take_orders(submit)
