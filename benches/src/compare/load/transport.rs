//! One connection that pipelines Produce requests.

use crate::compare::topics::Topics;
use anyhow::{Context, Result, ensure};
use logd_client::BrokerInfo;
use logd_client::error::RequestError;
use logd_client::raw::RawConnection;
use logd_proto::messages::{ProduceRequest, ProduceResponse};
use logd_proto::{api, frame};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::pin::Pin;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Supported from Kafka 2.1 on.
const PRODUCE_VERSION: i16 = 7;

type PendingResponse = Pin<Box<dyn Future<Output = Result<ProduceResponse, RequestError>> + Send>>;

pub enum ProduceTransport {
    /// A bare socket takes the least CPU time from local brokers.
    Plaintext(BufReader<TcpStream>),
    Secured {
        connection: Box<RawConnection>,
        calls: VecDeque<PendingResponse>,
    },
}

impl ProduceTransport {
    pub async fn connect(topics: &Topics, broker: &BrokerInfo) -> Result<Self> {
        if topics.endpoint.is_secured() {
            let connection = RawConnection::open(&topics.client, broker.id).await?;
            return Ok(Self::Secured {
                connection: Box::new(connection),
                calls: VecDeque::new(),
            });
        }
        let stream = TcpStream::connect(&broker.addr).await?;
        stream.set_nodelay(true)?;
        Ok(Self::Plaintext(BufReader::new(stream)))
    }

    pub async fn send(&mut self, id: i32, request: ProduceRequest) -> Result<()> {
        match self {
            Self::Plaintext(stream) => {
                let frame = api::encode_request(&request, PRODUCE_VERSION, id, Some("logd-bench"))?;
                let mut slices: Vec<_> = frame.chunks().iter().map(|c| IoSlice::new(c)).collect();
                let mut rest = &mut slices[..];
                while !rest.is_empty() {
                    let written = stream.write_vectored(rest).await?;
                    ensure!(written > 0, "the broker closed the connection");
                    IoSlice::advance_slices(&mut rest, written);
                }
            }
            Self::Secured { connection, calls } => {
                let response = connection.start(&request, PRODUCE_VERSION).await?;
                calls.push_back(Box::pin(response));
            }
        }
        Ok(())
    }

    /// The response to the oldest request, which has this `id`.
    pub async fn receive(&mut self, id: i32) -> Result<ProduceResponse> {
        match self {
            Self::Plaintext(stream) => {
                let prefix = stream.read_i32().await?.to_be_bytes();
                let mut bytes = vec![0; frame::check_size(prefix, frame::RESPONSE_BYTES_MAX)?];
                stream.read_exact(&mut bytes).await?;
                let (received, response) =
                    api::decode_response::<ProduceRequest>(bytes.into(), PRODUCE_VERSION)?;
                ensure!(received == id, "a response arrived out of order");
                Ok(response)
            }
            Self::Secured { calls, .. } => Ok(calls
                .pop_front()
                .context("no request is in flight")?
                .await?),
        }
    }
}
