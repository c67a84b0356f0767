use logd_client::{Client, OffsetAt};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(["localhost:9092"]).connect().await?;
    let builder = client.group_consumer("readers").subscribe(["greetings"]);
    let mut consumer = builder.start_at(OffsetAt::Start).build().await?;
    loop {
        for record in consumer.next_batch().await? {
            println!("{:?}: {:?}", record.key, record.value);
        }
        consumer.commit().await?;
    }
}
