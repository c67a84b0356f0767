//! Lets a large frame gather in the kernel before its bytes wake the broker. A busy client sends one TLS record after the other,
//! and where it shares processors with the broker each wake-up takes time from it.
//!
//! Promise: bytes that came are read after `PATIENCE` at the latest, however slowly the rest comes.

use nix::sys::socket::{SetSockOpt, sockopt::SetUsize};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// What is worth a wake-up.
const ENOUGH_BYTES: usize = 256 << 10;

/// Less than this of a frame may be here already, as a part of a record that cannot be decrypted yet.
const RECORD_BYTES: usize = 17 << 10;

const PATIENCE: Duration = Duration::from_millis(50);

/// How many bytes a socket must have before it counts as readable.
#[derive(Debug, Clone, Copy)]
struct LowWater;

nix::setsockopt_impl!(
    LowWater,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    usize,
    SetUsize
);

/// How a reader waits for the rest of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waits {
    /// It has just read something.
    No,
    /// For much at once.
    ForEnough,
    /// For anything: what it waited for took too long.
    ForAnything,
}

#[derive(Debug)]
pub struct Gathering {
    waits: Waits,
    patience: Pin<Box<Sleep>>,
    /// What the socket was told.
    low_water: usize,
}

impl Gathering {
    pub fn new() -> Self {
        Self {
            waits: Waits::No,
            patience: Box::pin(sleep(Duration::ZERO)),
            low_water: 1,
        }
    }

    pub fn has_read(&mut self) {
        self.waits = Waits::No;
    }

    /// Nothing can be read now, and `coming` bytes are sure to come. Wakes the reader when its patience is over, too.
    pub fn wait(&mut self, socket: &impl AsFd, coming: usize, cx: &mut Context<'_>) {
        let enough = coming.saturating_sub(RECORD_BYTES).clamp(1, ENOUGH_BYTES);
        if enough > 1 && self.waits == Waits::No {
            self.patience.as_mut().reset(Instant::now() + PATIENCE);
            self.waits = Waits::ForEnough;
        }
        if self.waits == Waits::ForEnough && self.patience.as_mut().poll(cx).is_ready() {
            self.waits = Waits::ForAnything;
        }
        let bytes = match self.waits {
            Waits::ForEnough => enough,
            Waits::No | Waits::ForAnything => 1,
        };
        // Should it fail, the broker is woken more often.
        if self.low_water != bytes && LowWater.set(socket, &bytes).is_ok() {
            self.low_water = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let (client, accepted) = tokio::join!(client, listener.accept());
        (client.unwrap(), accepted.unwrap().0)
    }

    /// Reads what comes next, and says for how much at a time it waited.
    async fn read(
        gathering: &mut Gathering,
        socket: &TcpStream,
        coming: usize,
    ) -> (Vec<usize>, usize) {
        let (mut told, mut bytes) = (Vec::new(), [0; 2000]);
        let read = poll_fn(|cx| {
            while socket.poll_read_ready(cx).is_ready() {
                if let Ok(read) = socket.try_read(&mut bytes) {
                    return Poll::Ready(read);
                }
            }
            gathering.wait(socket, coming, cx);
            told.push(gathering.low_water);
            Poll::Pending
        })
        .await;
        gathering.has_read();
        (told, read)
    }

    #[tokio::test]
    async fn bytes_that_come_slowly_are_read_though_many_are_missing() {
        let (mut client, socket) = sockets().await;
        let mut gathering = Gathering::new();
        for _ in 0..2 {
            let reading = read(&mut gathering, &socket, 1 << 20);
            let sending = async { client.write_all(&[7; 1000]).await.unwrap() };
            let ((told, read), ()) = tokio::join!(reading, sending);
            assert_eq!((told[0], told.last()), (ENOUGH_BYTES, Some(&1)), "{told:?}");
            assert_eq!(read, 1000);
        }
    }

    #[tokio::test]
    async fn the_end_of_a_frame_is_not_waited_for() {
        let (_client, socket) = sockets().await;
        let mut gathering = Gathering::new();
        let mut told = Vec::new();
        for coming in [1 << 20, 100 << 10, RECORD_BYTES, 1] {
            gathering.has_read();
            poll_fn(|cx| {
                gathering.wait(&socket, coming, cx);
                Poll::Ready(())
            })
            .await;
            told.push(gathering.low_water);
        }
        assert_eq!(told, [ENOUGH_BYTES, 83 << 10, 1, 1]);
    }
}
