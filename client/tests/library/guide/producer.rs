use logd_client::{Client, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(["localhost:9092"]).connect().await?;
    let producer = client.producer().build();
    let record = Record::value("world").key("hello");
    let delivery = producer.send("greetings", record).await?;
    println!("stored at offset {:?}", delivery.await?.offset);
    Ok(())
}
