//! A plaintext connection for raw Kafka requests, without retries.

use crate::compare::wait::TIMEOUT;
use anyhow::{Context, Result};
use logd_proto::messages::RequestResponsePair;
use logd_proto::{api, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Has one request in flight at most.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    pub async fn call<R: RequestResponsePair>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        let request = api::encode_request(request, version, 0, Some("logd-bench"))?.to_bytes();
        let exchange = async {
            self.0.write_all(&request).await?;
            let prefix = self.0.read_u32().await?.to_be_bytes();
            let mut response = vec![0; frame::check_size(prefix, frame::RESPONSE_BYTES_MAX)?];
            self.0.read_exact(&mut response).await?;
            anyhow::Ok(response)
        };
        let response = tokio::time::timeout(TIMEOUT, exchange).await;
        let response = response.context("the broker does not respond")??;
        Ok(api::decode_response::<R>(response.into(), version)?.1)
    }
}
