//! A real broker process for tests: its own folder, its own ports, killed when dropped.

pub mod access;
pub mod delayed_fetch;
pub mod der;
pub mod grpc;
pub mod members;
#[cfg(any(feature = "mirror", feature = "tiered"))]
pub mod partition;
pub mod pki;
mod ports;
mod process;
pub mod requests;
pub mod scale;
pub mod traffic;
pub mod transactional;
pub mod versions;

pub use ports::free_port;
use process::BrokerProcess;
pub use process::LOG;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long a test waits for anything before it says what it waited for.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// Among the environment of a test's broker: its limit of open files.
pub const OPEN_FILES: &str = "TEST_OPEN_FILES";

/// Settings that own their values.
fn owned<V: AsRef<str>>(environment: &[(&str, V)]) -> Vec<(String, String)> {
    let each = environment.iter();
    each.map(|(name, value)| ((*name).to_owned(), value.as_ref().to_owned()))
        .collect()
}

pub struct Broker {
    process: BrokerProcess,
    pub kafka: SocketAddr,
    pub admin: SocketAddr,
    pub data: tempfile::TempDir,
    environment: Vec<(String, String)>,
}

fn spawn(
    kafka: SocketAddr,
    admin: SocketAddr,
    data: &Path,
    environment: &[(String, String)],
) -> BrokerProcess {
    // A test may lower the limit of open files, which only a shell can do for a program to come.
    let limit = environment.iter().find(|(name, _)| name == OPEN_FILES);
    let limit = limit.map_or_else(String::new, |(_, files)| format!("ulimit -n {files} && "));
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{limit}exec \"$0\" \"$@\"")])
        .arg(scale::broker_program())
        .args([
            "--kafka-addr",
            &kafka.to_string(),
            "--admin-addr",
            &admin.to_string(),
            "--rpc-addr",
            "127.0.0.1:0",
        ])
        .arg("--data-dir")
        .arg(data)
        .envs(scale::broker_environment())
        .envs(environment.iter().cloned())
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    BrokerProcess::spawn(command, environment)
}

impl Broker {
    pub fn start() -> Self {
        Self::start_with::<&str>(&[])
    }

    /// With settings such as `("LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS", "0")`.
    pub fn start_with<V: AsRef<str>>(environment: &[(&str, V)]) -> Self {
        let environment = owned(environment);
        let data = tempfile::tempdir().expect("a folder");
        let (kafka, admin) = (free_port(), free_port());
        let process = spawn(kafka, admin, data.path(), &environment);
        let mut broker = Self {
            process,
            kafka,
            admin,
            data,
            environment,
        };
        broker.wait();
        broker
    }

    fn wait(&mut self) {
        let begun = Instant::now();
        while !has_started(self.kafka, self.admin, &self.environment) {
            assert!(self.is_alive(), "the broker ended at its start");
            assert!(
                begun.elapsed() < PATIENCE,
                "the broker does not listen on {}",
                self.kafka
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn bootstrap(&self) -> String {
        self.kafka.to_string()
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// SIGKILL, and a start on the same folder and ports.
    pub fn kill_and_restart(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("it ends");
        self.start_again();
    }

    /// Starts a broker that has exited.
    pub fn start_again(&mut self) {
        self.process = spawn(self.kafka, self.admin, self.data.path(), &self.environment);
        self.wait();
    }

    /// A setting from the next start on.
    pub fn set(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// SIGTERM; how it ended, and how long that took.
    pub fn terminate(&mut self) -> (std::process::ExitStatus, Duration) {
        use rustix::process::{Pid, Signal, kill_process};
        let begun = Instant::now();
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a process"), Signal::TERM).expect("it runs");
        (self.process.wait().expect("it ends"), begun.elapsed())
    }

    /// The value of one line of `/metrics`.
    pub fn metric(&self, series: &str) -> f64 {
        metric(self.admin, series)
    }

    /// Folders of logs that are there, or on their way out.
    pub fn logs_and_trash(&self) -> Vec<std::path::PathBuf> {
        let folders = ["logs", "trash"].map(|name| std::fs::read_dir(self.data.path().join(name)));
        let entries = folders.into_iter().flatten().flatten().flatten();
        entries.map(|entry| entry.path()).collect()
    }

    /// Files of its data directory that have no name any more but are open or mapped.
    pub fn deleted_files(&self) -> Vec<String> {
        let proc = std::path::PathBuf::from(format!("/proc/{}", self.pid()));
        let maps = std::fs::read_to_string(proc.join("maps")).expect("its maps");
        let mut held: Vec<String> = maps.lines().map(str::to_owned).collect();
        for fd in std::fs::read_dir(proc.join("fd")).expect("its descriptors") {
            let target = fd.and_then(|fd| std::fs::read_link(fd.path()));
            held.extend(target.map(|t| t.display().to_string()));
        }
        held.retain(|file| file.ends_with("(deleted)") && file.contains("/trash/"));
        held
    }

    pub fn is_alive(&mut self) -> bool {
        self.process.try_wait().expect("its state").is_none()
    }

    /// One page of the admin port.
    pub fn get(&self, path: &str) -> String {
        page(self.admin, path)
    }

    pub async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.kafka)
            .await
            .expect("the broker accepts")
    }
}

/// The value of one line of a broker's `/metrics`; 0 where there is none.
pub fn metric(admin: SocketAddr, series: &str) -> f64 {
    let page = page(admin, "/metrics");
    let line = page.lines().find(|line| line.starts_with(series));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.unwrap_or(0.0)
}

/// One page of an admin port.
pub fn page(admin: SocketAddr, path: &str) -> String {
    try_page(admin, path).expect("the admin port responds")
}

fn try_page(admin: SocketAddr, path: &str) -> std::io::Result<String> {
    use std::io::{Read, Write};
    let mut socket = std::net::TcpStream::connect(admin)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: logd\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes())?;
    let mut page = String::new();
    socket.read_to_string(&mut page)?;
    Ok(page)
}

/// Whether all of a broker's ports listen. They open one after the other, so the first Kafka listener does not tell.
///
/// Only that listener is checked if the admin port has TLS, or with a resources file: the startup probe waits until the
/// file is applied, and its tests observe that time.
fn has_started(kafka: SocketAddr, admin: SocketAddr, environment: &[(String, String)]) -> bool {
    let mut names = environment.iter().map(|(name, _)| name);
    let has_resources = names.any(|name| name == "LOGD_RESOURCES__FILE");
    let is_starting = |page: String| page.starts_with("HTTP/1.1 503");
    std::net::TcpStream::connect(kafka).is_ok()
        && (has_resources || !try_page(admin, "/startupz").is_ok_and(is_starting))
}

/// Sends one frame and reads one answer, without its size.
pub async fn exchange(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    frame: &[u8],
) -> std::io::Result<bytes::Bytes> {
    socket.write_all(frame).await?;
    socket.flush().await?;
    let answer = async {
        let size = socket.read_u32().await?;
        let mut answer = vec![0; size as usize];
        socket.read_exact(&mut answer).await?;
        Ok(bytes::Bytes::from(answer))
    };
    tokio::time::timeout(PATIENCE, answer)
        .await
        .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}
