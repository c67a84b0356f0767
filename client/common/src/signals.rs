//! Detects Ctrl-C, SIGTERM and a closed stdout pipe.
//!
//! A signal that arrives between two waits is not lost.

use crate::failure::Exit;

pub use system::{Signals, reader_gone};

#[cfg(unix)]
mod system {
    use std::future::pending;

    use rustix::event::{PollFd, PollFlags, poll};
    use rustix::io::Errno;
    use tokio::signal::unix::{Signal, SignalKind, signal};
    use tokio::sync::oneshot;

    use super::Exit;

    /// From its creation on, signals no longer end the process by themselves.
    pub struct Signals {
        interrupt: Option<Signal>,
        terminate: Option<Signal>,
    }

    impl Signals {
        pub fn listen() -> Signals {
            // If a handler cannot be installed, the signal keeps its default action and ends the
            // process.
            Signals {
                interrupt: signal(SignalKind::interrupt()).ok(),
                terminate: signal(SignalKind::terminate()).ok(),
            }
        }

        /// Resolves at the next SIGINT or SIGTERM. Cancel safe.
        pub async fn next(&mut self) -> Exit {
            tokio::select! {
                () = recv(&mut self.interrupt) => Exit::Interrupted,
                () = recv(&mut self.terminate) => Exit::Terminated,
            }
        }
    }

    async fn recv(signal: &mut Option<Signal>) {
        match signal {
            Some(signal) => drop(signal.recv().await),
            None => pending().await,
        }
    }

    /// Resolves when stdout is a pipe and its reader is gone. Otherwise a command that waits for records
    /// would find out with the next one only, which may never come.
    pub async fn reader_gone() {
        let (gone, wait) = oneshot::channel();
        // The poll usually blocks forever, and the process does not wait for this thread.
        std::thread::spawn(move || {
            let stdout = std::io::stdout();
            // `poll` reports errors even if no event is requested.
            let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
            while poll(&mut watched, None) == Err(Errno::INTR) {}
            if watched[0].revents().contains(PollFlags::ERR) {
                gone.send(()).ok();
            }
        });
        if wait.await.is_err() {
            pending::<()>().await;
        }
    }
}

#[cfg(not(unix))]
mod system {
    use std::future::pending;

    use super::Exit;

    pub struct Signals;

    impl Signals {
        pub fn listen() -> Signals {
            Signals
        }

        pub async fn next(&mut self) -> Exit {
            match tokio::signal::ctrl_c().await {
                Ok(()) => Exit::Interrupted,
                Err(_) => pending().await,
            }
        }
    }

    /// Never resolves on this platform, where the next write detects a closed pipe.
    pub async fn reader_gone() {
        pending().await
    }
}
