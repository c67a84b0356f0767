use logd_client::Record;
use logd_client::config::KafkaConfig;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = KafkaConfig::from_librdkafka([
        ("bootstrap.servers", "kafka-1:9092,kafka-2:9092"),
        ("compression.type", "lz4"),
    ])?;
    let client = config.client().connect().await?;
    let producer = config.producer(&client)?.build();
    let record = Record::value("world").key("hello");
    producer.send("greetings", record).await?.await?;
    Ok(())
}
