//! An HTTP service that responds to a request once its body is durable in a topic.
//!
//! ```sh
//! cargo run --example http_service -- localhost:9092 TOPIC 127.0.0.1:8080
//! curl -d '42 cents' http://127.0.0.1:8080/records/order-7
//! ```
//!
//! All handlers share one producer, so concurrent requests share batches.

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use logd_client::error::SendError;
use logd_client::{Client, Producer, Record};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, topic, address] = arguments.as_slice() else {
        return Err("usage: http_service BROKERS TOPIC LISTEN-ADDRESS".into());
    };
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };

    let client = Client::builder(brokers.split(','))
        .client_id("http-service")
        .connect()
        .await?;
    client.admin().describe_topic(topic).await?;
    let producer = client.producer().build();
    let routes = Router::new().route("/records/{key}", post(append));
    let routes = routes.with_state((producer.clone(), Arc::from(topic.as_str())));

    let listener = tokio::net::TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    println!("listening on {}", listener.local_addr()?);
    axum::serve(listener, routes)
        .with_graceful_shutdown(shutdown)
        .await?;
    match producer.close().await.undelivered {
        0 => Ok(()),
        records => Err(format!("{records} records were not delivered").into()),
    }
}

/// Responds with `PARTITION OFFSET`.
async fn append(
    State((producer, topic)): State<(Producer, Arc<str>)>,
    Path(key): Path<String>,
    body: Bytes,
) -> (StatusCode, String) {
    let delivery = match producer.send(&topic, Record::value(body).key(key)).await {
        Ok(delivery) => delivery,
        Err(error @ SendError::TooLarge { .. }) => {
            return (StatusCode::PAYLOAD_TOO_LARGE, format!("{error}\n"));
        }
        Err(error) => return (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    match delivery.await {
        Ok(stored) => (
            StatusCode::CREATED,
            format!("{} {}\n", stored.partition, stored.offset.unwrap_or(-1)),
        ),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}
