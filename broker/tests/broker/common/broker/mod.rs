//! The launcher of broker processes. Each has its own data directory and ports, and is killed when dropped.
//!
//! The `spawn` methods return at once, because a broker may have to wait for others. The rest wait until it serves.

mod admin;
mod cluster;
mod files;

use super::process::BrokerProcess;
use super::{OPEN_FILES, free_port, metric, page, scale, try_page, until};
pub use admin::PartitionView;
use cluster::ClusterBuilder;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// A broker's Kafka, admin and RPC addresses.
pub type Addresses = [SocketAddr; 3];

pub fn free_addresses() -> Addresses {
    [free_port(), free_port(), free_port()]
}

/// Brokers have these settings unless they come from [`Broker::start`] or [`Broker::start_with`].
const CLUSTER_SETTINGS: [(&str, &str); 3] = [
    ("LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS", "0"),
    ("LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS", "1000"),
    ("LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS", "500"),
];

/// Environment variables, or flags such as `--rpc-tls`. A later variable overrides an earlier one.
type Settings = Vec<(String, String)>;

fn owned<V: AsRef<str>>(settings: &[(&str, V)]) -> Settings {
    let own = |(name, value): &(&str, V)| ((*name).to_owned(), value.as_ref().to_owned());
    settings.iter().map(own).collect()
}

pub struct Broker {
    process: BrokerProcess,
    pub kafka: SocketAddr,
    pub admin: SocketAddr,
    pub rpc: SocketAddr,
    pub rack: String,
    pub data: tempfile::TempDir,
    seeds: String,
    settings: Settings,
}

impl Broker {
    /// Starts a single broker.
    pub fn start() -> Self {
        Self::start_with::<&str>(&[])
    }

    /// Starts a single broker with settings such as `("LOGD_RPC__TLS", "on")`.
    pub fn start_with<V: AsRef<str>>(settings: &[(&str, V)]) -> Self {
        let broker = Self::launch(free_addresses(), "", "", owned(settings));
        broker.wait();
        broker
    }

    pub fn cluster(size: usize) -> ClusterBuilder {
        ClusterBuilder::new(size)
    }

    /// Starts a broker that joins the cluster of `seeds`, or bootstraps one if there are none.
    pub fn join(at: Addresses, seeds: &[SocketAddr]) -> Self {
        let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
        let broker = Self::spawn(at, &seeds.join(","));
        broker.wait();
        broker
    }

    /// `seeds` is the value of `--seed`, or empty.
    pub fn spawn(at: Addresses, seeds: &str) -> Self {
        Self::spawn_with::<&str>(at, seeds, &[])
    }

    pub fn spawn_with<V: AsRef<str>>(at: Addresses, seeds: &str, settings: &[(&str, V)]) -> Self {
        Self::spawn_in_rack(at, seeds, "", settings)
    }

    pub fn spawn_in_rack<V: AsRef<str>>(
        at: Addresses,
        seeds: &str,
        rack: &str,
        settings: &[(&str, V)],
    ) -> Self {
        let in_rack = owned(&[("LOGD_NODE__RACK", rack)]);
        let settings = [in_rack, owned(&CLUSTER_SETTINGS), owned(settings)].concat();
        Self::launch(at, seeds, rack, settings)
    }

    fn launch(at: Addresses, seeds: &str, rack: &str, settings: Settings) -> Self {
        let data = tempfile::tempdir().expect("a folder");
        let [kafka, admin, rpc] = at;
        Self {
            process: BrokerProcess::spawn(command(at, seeds, data.path(), &settings), &settings),
            kafka,
            admin,
            rpc,
            rack: rack.to_owned(),
            data,
            seeds: seeds.to_owned(),
            settings,
        }
    }

    /// Waits until all of its ports listen. They open one after the other, so the first Kafka listener does not tell.
    ///
    /// Only that listener is checked if the admin port has TLS, or with a resources file: the startup probe waits until
    /// the file is applied, and its tests observe that time.
    pub fn wait(&self) {
        let mut names = self.settings.iter().map(|(name, _)| name);
        let has_resources = names.any(|name| name == "LOGD_RESOURCES__FILE");
        let is_starting = |page: String| page.starts_with("HTTP/1.1 503");
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        until(&format!("the broker listens on {}", self.kafka), || {
            let has_started = std::net::TcpStream::connect(self.kafka).is_ok()
                && (has_resources || !try_page(self.admin, "/startupz").is_ok_and(is_starting));
            let exit = waitid(WaitId::Pid(Pid::from_child(&self.process)), peek);
            let is_running = matches!(exit, Ok(None));
            assert!(has_started || is_running, "the broker exited at its start");
            has_started
        });
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.process.try_wait().expect("its state").is_none()
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("it ends");
    }

    /// Sends SIGTERM, and returns the exit status and the time until the exit.
    pub fn terminate(&mut self) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        (self.process.wait().expect("it ends"), begun.elapsed())
    }

    /// Sends a signal such as `STOP` or `CONT`.
    pub fn signal(&self, name: &str) {
        // The shell's builtin: minimal systems have no kill program.
        let kill = format!("kill -s {name} {}", self.pid());
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.expect("kill runs").success());
    }

    /// Changes a setting from the next start on.
    pub fn set(&mut self, name: &str, value: &str) {
        self.set_all(&[(name, value)]);
    }

    pub fn set_all<V: AsRef<str>>(&mut self, settings: &[(&str, V)]) {
        self.settings.extend(owned(settings));
    }

    /// Spawns a broker that has exited, with the same data and addresses.
    pub fn respawn(&mut self) {
        self.process = BrokerProcess::spawn(self.command(), &self.settings);
    }

    pub fn respawn_at(&mut self, at: Addresses, seeds: &str) {
        [self.kafka, self.admin, self.rpc] = at;
        seeds.clone_into(&mut self.seeds);
        self.respawn();
    }

    /// As [`Broker::respawn`], with an empty data directory.
    pub fn respawn_wiped(&mut self) {
        self.data = tempfile::tempdir().expect("a folder");
        self.respawn();
    }

    pub fn restart(&mut self) {
        self.respawn();
        self.wait();
    }

    pub fn restart_wiped(&mut self) {
        self.respawn_wiped();
        self.wait();
    }

    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.restart();
    }

    /// Starts a broker that has exited, and returns its log once it has exited again.
    pub fn refused_start(&mut self) -> String {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let path = log.path().to_str().expect("UTF-8");
        self.process = BrokerProcess::spawn(self.command(), &owned(&[(super::LOG, path)]));
        until("the start is refused", || !self.is_running());
        std::fs::read_to_string(path).expect("its log")
    }

    /// Runs `logd recover-metadata` with this broker's settings.
    pub fn recover_metadata(&self, accept_data_loss: bool) -> Output {
        self.run_lossy("recover-metadata", accept_data_loss)
    }

    /// Runs `logd accept-stale-disk` with this broker's settings.
    pub fn accept_stale_disk(&self, accept_data_loss: bool) -> Output {
        self.run_lossy("accept-stale-disk", accept_data_loss)
    }

    fn run_lossy(&self, subcommand: &str, accept_data_loss: bool) -> Output {
        let mut command = self.command();
        command.arg(subcommand);
        command.args(accept_data_loss.then_some("--accept-data-loss"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.output().expect("the broker's binary runs")
    }

    /// Runs `logd config check` with the settings of this broker's next start.
    pub fn config_check(&self) -> Output {
        let mut command = self.command();
        command.args(["config", "check"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.output().expect("the broker's binary runs")
    }

    fn command(&self) -> Command {
        let at = [self.kafka, self.admin, self.rpc];
        command(at, &self.seeds, self.data.path(), &self.settings)
    }

    pub fn bootstrap(&self) -> String {
        self.kafka.to_string()
    }

    pub async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.kafka).await.expect("it accepts")
    }

    /// One page of the admin port.
    pub fn get(&self, path: &str) -> String {
        page(self.admin, path)
    }

    /// The value of one line of `/metrics`.
    pub fn metric(&self, series: &str) -> f64 {
        metric(self.admin, series)
    }
}

fn command(
    [kafka, admin, rpc]: Addresses,
    seeds: &str,
    data: &Path,
    settings: &Settings,
) -> Command {
    let mut command = Command::new(scale::broker_program());
    // Only a shell can lower the limit of open files for the program that it starts.
    if let Some((_, files)) = settings.iter().find(|(name, _)| name == OPEN_FILES) {
        command = Command::new("sh");
        command.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")]);
        command.arg(scale::broker_program());
    }
    let flags = settings.iter().filter(|(name, _)| name.starts_with("--"));
    command
        .args(["--kafka-addr", &kafka.to_string()])
        .args(["--admin-addr", &admin.to_string()])
        .args(["--rpc-addr", &rpc.to_string()])
        .arg("--data-dir")
        .arg(data)
        .args(flags.flat_map(|(name, value)| [name, value]))
        .envs(scale::broker_environment())
        .envs(settings.iter().cloned())
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    if !seeds.is_empty() {
        command.args(["--seed", seeds]);
    }
    command
}
