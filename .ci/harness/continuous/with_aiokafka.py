"""aiokafka. Each producer and consumer has its own event loop."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

from harness.continuous.protocol import SETTINGS, Record, Sends, python_settings, report, report_result, serve


async def produce(name: str, topic: str, sends: Sends) -> None:
    def done(record: Record, future: asyncio.Future[Any]) -> None:
        report_result(name, [record], error := future.exception(), None if error else future.result().offset)

    producer = AIOKafkaProducer(**python_settings(name), enable_idempotence=True, max_batch_size=int(SETTINGS.get("batch.size", 16384)))
    await producer.start()
    while True:
        _, records = await asyncio.to_thread(sends.__next__)
        for record in records:
            try:
                (await producer.send(topic, record.value, record.key, record.partition)).add_done_callback(functools.partial(done, record))
            except KafkaError as error:
                report_result(name, [record], error)


async def transact(name: str, topic: str, sends: Sends) -> None:
    producer = AIOKafkaProducer(**python_settings(name), transactional_id=name)
    await producer.start()
    while True:
        _, records = await asyncio.to_thread(sends.__next__)
        try:
            async with producer.transaction():
                await asyncio.gather(*[await producer.send(topic, record.value, record.key, record.partition) for record in records])
            report_result(name, records, None)
        except KafkaError as error:
            report_result(name, records, error)


async def consume(name: str, topics: list[str], committed: bool) -> None:
    consumer = AIOKafkaConsumer(*topics, **python_settings(name), group_id=name, auto_offset_reset="earliest",
                                isolation_level="read_committed" if committed else "read_uncommitted")
    await consumer.start()
    async for message in consumer:
        report("read", name, message.partition, message.offset, message.value)


def blocking(work: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    return lambda *arguments: asyncio.new_event_loop().run_until_complete(work(*arguments))


serve(blocking(produce), blocking(transact), blocking(consume))
