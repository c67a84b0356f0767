//! A TCP proxy that a test can make lose responses or connections.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    Forward,
    /// Requests still reach the server.
    DropResponses,
    /// Closes all connections, including new ones.
    Down,
}

pub struct Proxy {
    pub address: String,
    mode: watch::Sender<Mode>,
    connections: watch::Sender<usize>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub async fn start(server: &str) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (mode, modes) = watch::channel(Mode::Forward);
        let connections = watch::Sender::new(0);
        let (server, open) = (server.to_owned(), connections.clone());
        let task = tokio::spawn(async move {
            let mut relays = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let (server, modes, open) = (server.clone(), modes.clone(), open.clone());
                open.send_modify(|open| *open += 1);
                relays.spawn(async move {
                    relay(client, &server, modes).await.ok();
                    open.send_modify(|open| *open -= 1);
                });
            }
        });
        Proxy {
            address,
            mode,
            connections,
            task,
        }
    }

    /// For `Down`, returns when no connection is left.
    pub async fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
        if mode == Mode::Down {
            self.connections
                .subscribe()
                .wait_for(|open| *open == 0)
                .await
                .unwrap();
        }
    }

    pub async fn cut(&self) {
        self.set(Mode::Down).await;
        self.set(Mode::Forward).await;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(
    mut client: TcpStream,
    server: &str,
    mode: watch::Receiver<Mode>,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let mut down = mode.clone();
    let responses = async {
        let mut buffer = vec![0; 16 << 10];
        while let size @ 1.. = from_server.read(&mut buffer).await? {
            if *mode.borrow() == Mode::Forward {
                to_client.write_all(&buffer[..size]).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        _ = down.wait_for(|mode| *mode == Mode::Down) => Ok(()),
        copied = tokio::io::copy(&mut from_client, &mut to_server) => copied.map(drop),
        result = responses => result,
    }
}
