//! The addresses and directory of a local broker.

use anyhow::{Context, Result};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

pub const HOST: &str = "127.0.0.1";

#[derive(serde::Serialize)]
pub struct Node {
    pub id: u32,
    pub client_address: String,
    /// logd's inter-broker listener, or Kafka's controller listener.
    pub peer_address: String,
    pub directory: PathBuf,
    /// Votes on the metadata and holds no partitions: logd's witness, or a dedicated Kafka controller.
    #[serde(skip)]
    pub is_witness: bool,
}

impl Node {
    pub fn allocate(count: u32, parent: &Path) -> Result<Vec<Node>> {
        // Below the ephemeral range, where an outgoing connection could take a port before the broker binds it.
        let mut free = (rand::random_range(20_000..30_000)..32_768)
            .map(|port| format!("{HOST}:{port}"))
            .filter(|address| TcpListener::bind(address).is_ok());
        let mut address = || free.next().context("no free port on 127.0.0.1");
        (1..=count)
            .map(|id| {
                Ok(Node {
                    id,
                    client_address: address()?,
                    peer_address: address()?,
                    directory: parent.join(id.to_string()),
                    is_witness: false,
                })
            })
            .collect()
    }
}
