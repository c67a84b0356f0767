//! A tunnel: an ordered stream of messages in each direction between two brokers, on behalf of one client.
//!
//! Invariant: the gRPC stream is always read, so a stalled tunnel takes nothing from the HTTP/2 window that it shares
//! with others. Instead, a sender waits while a window of its messages is unacknowledged.

use futures_util::stream::poll_fn;
use futures_util::{Stream, StreamExt};
use logd_proto::rpc::tunnel::segment::Content;
use logd_proto::rpc::tunnel::{End, Segment};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tonic::Status;
use tonic::codegen::Bytes;
use tracing::debug;

/// The largest message.
pub const TUNNEL_MESSAGE_BYTES_MAX: usize = 2 << 20;

pub(super) const SEGMENT_BYTES_MAX: usize = TUNNEL_MESSAGE_BYTES_MAX + 16;

/// These two are part of the protocol: see `tunnel.proto`.
const WINDOW_BYTES: u64 = 256 << 10;
const MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// How long the peer may take to end its stream after this side has. Dropping it sooner would reset it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

fn cost(message: &Bytes) -> u64 {
    message.len() as u64 + MESSAGE_OVERHEAD_BYTES
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the tunnel is closed")]
pub struct TunnelClosed;

/// Dropping it ends this direction, after the messages that were sent.
#[derive(Debug)]
pub struct TunnelSender {
    segments: mpsc::UnboundedSender<Content>,
    sent: u64,
    acknowledged: watch::Receiver<u64>,
}

impl TunnelSender {
    /// Waits until the window has room. Cancel-safe.
    ///
    /// # Errors
    /// If the stream has ended.
    pub async fn send(&mut self, message: Bytes) -> Result<(), TunnelClosed> {
        let sent = self.sent;
        let is_open = |acknowledged: &u64| sent.saturating_sub(*acknowledged) < WINDOW_BYTES;
        self.acknowledged
            .wait_for(is_open)
            .await
            .map_err(|_| TunnelClosed)?;
        self.sent += cost(&message);
        let queued = self.segments.send(Content::Message(message));
        queued.map_err(|_| TunnelClosed)
    }
}

impl Drop for TunnelSender {
    fn drop(&mut self) {
        // If the stream has ended, the peer knows.
        let _ = self.segments.send(Content::End(End {}));
    }
}

#[derive(Debug)]
pub struct TunnelReceiver {
    messages: mpsc::Receiver<Bytes>,
    segments: mpsc::UnboundedSender<Content>,
    consumed: u64,
    acknowledged: u64,
    /// Keeps the stream open after the sender is dropped.
    _open: watch::Receiver<u64>,
}

impl TunnelReceiver {
    /// `None` when the peer has dropped its sender or the connection is lost. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        let message = self.messages.recv().await?;
        self.consumed += cost(&message);
        if self.consumed - self.acknowledged >= WINDOW_BYTES / 2 {
            self.acknowledged = self.consumed;
            // If the stream has ended, nobody waits for the acknowledgement.
            let _ = self.segments.send(Content::Acknowledged(self.consumed));
        }
        Some(message)
    }
}

/// Returns the halves of a tunnel, the segments that they send, and the sink for the peer's segments.
pub(super) fn tunnel() -> (
    (TunnelSender, TunnelReceiver),
    impl Stream<Item = Segment> + Send + 'static,
    SegmentSink,
) {
    // The window bounds this queue.
    let (segments, mut outgoing) = mpsc::unbounded_channel();
    let (queue, messages) = mpsc::channel((WINDOW_BYTES / MESSAGE_OVERHEAD_BYTES) as usize);
    let (acknowledgements, acknowledged) = watch::channel(0);
    let receiver = TunnelReceiver {
        messages,
        segments: segments.clone(),
        consumed: 0,
        acknowledged: 0,
        _open: acknowledged.clone(),
    };
    let sender = TunnelSender {
        segments,
        sent: 0,
        acknowledged,
    };
    let outgoing = poll_fn(move |cx| outgoing.poll_recv(cx)).map(|content| Segment {
        content: Some(content),
    });
    let sink = SegmentSink {
        queue,
        acknowledgements,
    };
    ((sender, receiver), outgoing, sink)
}

/// Passes the peer's messages to the [`TunnelReceiver`], and its acknowledgements to the [`TunnelSender`].
pub(super) struct SegmentSink {
    queue: mpsc::Sender<Bytes>,
    acknowledgements: watch::Sender<u64>,
}

impl SegmentSink {
    pub async fn drain(self, incoming: impl Stream<Item = Result<Segment, Status>>) {
        let (mut incoming, mut queue) = (pin!(incoming), Some(self.queue));
        let acknowledgements = &self.acknowledgements;
        let read = async {
            while let Some(segment) = incoming.next().await {
                match segment?.content {
                    Some(Content::Message(message)) => {
                        let queued = queue.as_ref().map(|queue| queue.try_send(message));
                        if let Some(Err(mpsc::error::TrySendError::Full(_))) = queued {
                            return Err(Status::resource_exhausted("the peer exceeds the window"));
                        }
                    }
                    Some(Content::Acknowledged(total)) => {
                        acknowledgements.send_replace(total);
                    }
                    Some(Content::End(_)) => queue = None,
                    None => {}
                }
            }
            Ok(())
        };
        let abandoned = async {
            acknowledgements.closed().await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            ended = read => if let Err(status) = ended {
                debug!(%status, "a tunnel failed");
            },
            () = abandoned => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn pair() -> [(TunnelSender, TunnelReceiver); 2] {
        let (near, from_near, near_sink) = tunnel();
        let (far, from_far, far_sink) = tunnel();
        tokio::spawn(near_sink.drain(from_far.map(Ok)));
        tokio::spawn(far_sink.drain(from_near.map(Ok)));
        [near, far]
    }

    #[tokio::test]
    async fn a_sender_waits_until_the_receiver_consumes() {
        for bytes in [0, 1_000, 1 << 20] {
            let [(mut sender, _near), (_far, mut receiver)] = pair();
            let message = Bytes::from(vec![7; bytes]);
            let window = WINDOW_BYTES.div_ceil(cost(&message));
            for _ in 0..window {
                sender.send(message.clone()).await.unwrap();
            }
            assert!(sender.send(message.clone()).now_or_never().is_none());
            for _ in 0..window {
                assert_eq!(receiver.recv().await.as_ref(), Some(&message));
            }
            sender.send(message).await.unwrap();
        }
    }

    #[tokio::test]
    async fn one_direction_goes_on_after_the_other_has_ended() {
        let [(mut requests, mut responses), (mut responder, mut served)] = pair();
        requests.send("last".into()).await.unwrap();
        drop(requests);
        assert_eq!(served.recv().await, Some("last".into()));
        assert_eq!(served.recv().await, None);
        let message = Bytes::from(vec![7; WINDOW_BYTES as usize]);
        for _ in 0..3 {
            responder.send(message.clone()).await.unwrap();
            assert_eq!(responses.recv().await.as_ref(), Some(&message));
        }
        responder.send(message.clone()).await.unwrap();
        drop(responses);
        assert_eq!(responder.send(message).await, Err(TunnelClosed));
    }
}
