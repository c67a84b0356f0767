//! `helm test`: every pod has a broker, the cluster is healthy, and records come back as they were written.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_client_core::{Client, ErrorCode, NewTopic, Record, StartAt};

use super::release::Release;
use crate::cluster;
use crate::operator::OperatorClient;

const TOPIC: &str = "logd-helm-test";

pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    release: &Release,
) -> Result<Exit, Failure> {
    let health = cluster::wait_until_healthy(context, operator).await?;
    if health != Exit::Done {
        return Ok(health);
    }
    let absent = release.absent(0..release.replicas, &operator.cluster().await?.brokers);
    if !absent.is_empty() {
        let message = format!("no broker of the cluster runs in {}", absent.join(", "));
        return Err(Failure::new(Exit::CheckFailed, message).hint("the pod's log says why"));
    }
    let client = context.connect_for_produce().await?;
    let topic = NewTopic::new(TOPIC).partitions(i32::try_from(release.replicas).unwrap_or(1));
    match client.admin().create_topic(&topic).await {
        // An earlier test was interrupted, or could not delete it.
        Err(error) if error.kafka_code() == Some(ErrorCode::TopicAlreadyExists) => {}
        created => drop(created?),
    }
    let checked = tokio::time::timeout(context.timeout(), write_and_read(&client)).await;
    let deleted = client.admin().delete_topic(TOPIC).await;
    let partitions = checked.map_err(|_| {
        Failure::new(
            Exit::Unreachable,
            format!("the records of {TOPIC} have not come back in time"),
        )
    })??;
    match deleted {
        Err(error) if error.kafka_code() == Some(ErrorCode::TopicDeletionDisabled) => {}
        deleted => deleted?,
    }
    context.out.note(&format!(
        "wrote and read a record in each of {partitions} partitions"
    ));
    Ok(Exit::Done)
}

/// Returns the number of partitions.
async fn write_and_read(client: &Client) -> Result<usize, Failure> {
    let partitions = client.admin().describe_topic(TOPIC).await?.partitions.len();
    let (producer, mut consumer) = (client.producer().build(), client.consumer().build());
    for partition in (0..).take(partitions) {
        let value = format!("written at {}", jiff::Timestamp::now());
        let record = Record::value(value.clone()).partition(partition);
        let stored = producer.send(TOPIC, record).await?.await;
        let stored = stored.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
        consumer.unassign_all();
        consumer.assign(
            TOPIC,
            partition,
            StartAt::Offset(stored.offset.unwrap_or_default()),
        );
        let read = consumer.next_batch().await?.into_iter().next();
        if read.and_then(|record| record.value).as_deref() != Some(value.as_bytes()) {
            let message =
                format!("{TOPIC}/{partition} has returned another record than was written");
            return Err(Failure::new(Exit::CheckFailed, message));
        }
    }
    Ok(partitions)
}
