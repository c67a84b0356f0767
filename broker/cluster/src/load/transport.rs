//! chitchat's transport, over any means of sending bytes to a broker.
//!
//! chitchat addresses peers by socket address. Here the address encodes a node id and is never
//! dialled. Messages are dropped rather than delayed, since the next round repairs any loss.

use super::wire::{self, MESSAGE_BYTES_MAX};
use crate::metadata::state::ClusterState;
use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Serializable};
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::mpsc;
use tracing::debug;

const INBOX_MESSAGES_MAX: usize = 64;

/// The encoded length of a delta without changes.
const EMPTY_DELTA_BYTES: usize = 1;

pub(super) fn address_of(node: i32) -> SocketAddr {
    (Ipv4Addr::from_bits(node.cast_unsigned()), 0).into()
}

fn node_at(address: SocketAddr) -> Option<i32> {
    match address {
        SocketAddr::V4(address) => Some(address.ip().to_bits().cast_signed()),
        SocketAddr::V6(_) => None,
    }
}

/// Received messages on their way to chitchat. They are dropped while it does not run.
#[derive(Default)]
pub struct GossipInbox(Mutex<Option<mpsc::Sender<(i32, Bytes)>>>);

impl GossipInbox {
    /// Queues a message if `from` is the disk of a registered broker. Returns whether it did.
    pub fn deliver(&self, state: &ClusterState, from: DiskId, message: Bytes) -> bool {
        let node = state.node_of(from);
        match (node, &*self.0.lock()) {
            (Some(node), Some(queue)) if message.len() <= MESSAGE_BYTES_MAX => {
                // A slice would keep the connection's whole buffer alive.
                let message = Bytes::copy_from_slice(&message);
                queue.try_send((node, message)).is_ok()
            }
            _ => false,
        }
    }
}

/// Sends a message to a node without waiting.
pub(super) type SendGossip = Arc<dyn Fn(i32, Bytes) + Send + Sync>;

pub(super) struct GossipTransport {
    pub inbox: Arc<GossipInbox>,
    pub send: SendGossip,
}

#[async_trait]
impl Transport for GossipTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let (queue, received) = mpsc::channel(INBOX_MESSAGES_MAX);
        *self.inbox.0.lock() = Some(queue);
        let send = self.send.clone();
        Ok(Box::new(GossipSocket { send, received }))
    }
}

struct GossipSocket {
    send: SendGossip,
    received: mpsc::Receiver<(i32, Bytes)>,
}

#[async_trait]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let is_empty = matches!(
            &message,
            ChitchatMessage::Ack { delta } if delta.serialized_len() == EMPTY_DELTA_BYTES
        );
        if let Some(node) = node_at(to).filter(|_| !is_empty) {
            (self.send)(node, message.serialize_to_vec().into());
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (node, message) = self.received.recv().await.context("the inbox is closed")?;
            match wire::decode(&message) {
                Ok(message) => return Ok((address_of(node), message)),
                Err(error) => debug!(node, %error, "dropped a malformed gossip message"),
            }
        }
    }
}
