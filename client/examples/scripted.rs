//! A client that is configured with librdkafka's properties and runs commands from standard input. The fault tests compare
//! its responses, one line for each command, with librdkafka's.
//!
//! ```sh
//! echo 'send greetings hello=world' | cargo run --example scripted -- bootstrap.servers=localhost:9092
//! ```
//!
//! | Command | Response, or an error's name |
//! |---|---|
//! | `send TOPIC [KEY=]VALUE..` | `PARTITION@OFFSET` for each record |
//! | `subscribe TOPIC` | `ok` |
//! | `read COUNT` | The values |
//! | `begin`, `commit`, `abort` | `ok`; outside a transaction, `commit` commits the consumer's offsets |

use std::error::Error;

use logd_client::config::KafkaConfig;
use logd_client::error::{ConsumeError, DeliveryError, SendError};
use logd_client::{Delivery, ErrorCode, GroupConsumer, Record, Transaction};

type Fallible<T> = Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Fallible<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let properties: Option<Vec<_>> = arguments.iter().map(|pair| pair.split_once('=')).collect();
    let config = KafkaConfig::from_librdkafka(properties.ok_or("usage: scripted NAME=VALUE..")?)?;
    let client = config.client().connect().await?;
    let producer = config.producer(&client).map(|builder| builder.build());
    let mut transactional = match config.transactional_producer(&client) {
        Ok(builder) => Some(builder.build().await?),
        Err(_) => None,
    };
    let mut consumer: Option<GroupConsumer> = None;
    while let Some(line) = next_line()? {
        let response = match Vec::from_iter(line.split_whitespace()).as_slice() {
            ["send", topic, records @ ..] => {
                let producer = producer.clone()?;
                send(records, async |record| producer.send(topic, record).await).await
            }
            ["subscribe", topic] => {
                consumer = Some(
                    config
                        .group_consumer(&client)?
                        .subscribe([*topic])
                        .build()
                        .await?,
                );
                "ok".to_owned()
            }
            ["read", count] => {
                read(consumer.as_mut().ok_or("subscribe first")?, count.parse()?).await
            }
            ["commit"] => {
                let committed = consumer.as_mut().ok_or("subscribe first")?.commit().await;
                committed.map_or_else(|error| name(error.kafka_code(), &error), |()| "ok".into())
            }
            ["begin"] => {
                let producer = transactional.as_mut().ok_or("set transactional.id")?;
                transact(producer.begin().await?).await?
            }
            _ => return Err(format!("unknown command: {line}").into()),
        };
        println!("{response}");
    }
    if let Some(consumer) = consumer {
        consumer.close().await?;
    }
    Ok(())
}

/// Blocks the main thread only. The client's tasks run on the runtime's workers.
fn next_line() -> std::io::Result<Option<String>> {
    std::io::stdin().lines().next().transpose()
}

fn name(code: Option<ErrorCode>, error: &dyn Error) -> String {
    code.map_or_else(|| error.to_string(), |code| code.name().to_string())
}

async fn send(
    records: &[&str],
    buffer: impl AsyncFn(Record) -> Result<Delivery, SendError>,
) -> String {
    let (mut deliveries, mut outcomes) = (Vec::new(), Vec::new());
    for text in records {
        let record = match text.split_once('=') {
            Some((key, value)) => Record::value(value.to_owned()).key(key.to_owned()),
            None => Record::value(text.to_string()),
        };
        deliveries.push(buffer(record).await);
    }
    for delivery in deliveries {
        outcomes.push(match delivery {
            Err(error) => name(error.kafka_code(), &error),
            Ok(delivery) => match delivery.await {
                Ok(stored) => format!("{}@{}", stored.partition, stored.offset.unwrap_or(-1)),
                Err(DeliveryError::Expired { .. }) => "TIMED_OUT".to_owned(),
                Err(error) => name(error.kafka_code(), &error),
            },
        });
    }
    outcomes.join(" ")
}

async fn read(consumer: &mut GroupConsumer, count: usize) -> String {
    let mut values = Vec::new();
    while values.len() < count {
        let error = match consumer.next_batch_of(count - values.len()).await {
            Ok(records) => {
                for record in records {
                    values.push(
                        String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned(),
                    );
                }
                continue;
            }
            Err(ConsumeError::Corrupt { .. }) => "CORRUPT".to_owned(),
            Err(ConsumeError::NoOffset { .. } | ConsumeError::OutOfRange { .. }) => {
                "NO_POSITION".to_owned()
            }
            Err(error) => name(error.kafka_code(), &error),
        };
        values.push(error);
        break;
    }
    values.join(" ")
}

async fn transact(transaction: Transaction<'_>) -> Fallible<String> {
    println!("ok");
    let ended = loop {
        let line = next_line()?.unwrap_or_else(|| "abort".to_owned());
        match Vec::from_iter(line.split_whitespace()).as_slice() {
            ["send", topic, records @ ..] => {
                let response = send(records, async |record| {
                    transaction.send(topic, record).await
                })
                .await;
                println!("{response}");
            }
            ["commit"] => break transaction.commit().await,
            ["abort"] => break transaction.abort().await,
            _ => return Err(format!("unknown command in a transaction: {line}").into()),
        }
    };
    Ok(ended.map_or_else(|error| name(error.kafka_code(), &error), |()| "ok".into()))
}
