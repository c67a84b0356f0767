//! An in-process broker for one test, which starts faster than a broker process.

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use logd::config::start::{Config, load};
use logd::node::Node;

use crate::command_output::CommandOutput;

/// A broker with its own ports and data directory.
pub struct Broker {
    pub runtime: tokio::runtime::Runtime,
    pub node: Option<Node>,
    pub addr: String,
    _data: tempfile::TempDir,
}

impl Broker {
    pub fn start() -> Broker {
        Broker::with(&[])
    }

    pub fn with(more: &[(&'static str, &str)]) -> Broker {
        let data = tempfile::tempdir().expect("a folder");
        let set = |key, value: &str| (key, "test", value.to_owned());
        let mut settings = vec![
            set("node.data_dir", data.path().to_str().expect("UTF-8")),
            set("kafka.addr", "127.0.0.1:0"),
            set("admin.addr", "127.0.0.1:0"),
            set("rpc.addr", "127.0.0.1:0"),
            set("group.initial_rebalance_delay_ms", "0"),
            set("storage.wal_file_bytes", "2097152"),
            set("topics.offsets_partitions", "3"),
            set("topics.transactions_partitions", "3"),
        ];
        settings.extend(more.iter().map(|(key, value)| set(key, value)));
        let loaded = load(None, std::iter::empty(), settings).expect("settings");
        let config = Config::try_from(loaded.raw).expect("good settings");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let node = runtime.block_on(Node::start(config)).expect("it starts");
        Broker {
            addr: node.bound().kafka[0].address.to_string(),
            node: Some(node),
            runtime,
            _data: data,
        }
    }

    pub fn command(&self, line: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
        command.env("LOGCTL_BROKERS", &self.addr).args(line);
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub fn spawn(&self, line: &[&str]) -> Child {
        self.command(line).spawn().expect("logctl runs")
    }

    /// Runs a command with an empty stdin.
    pub fn run(&self, line: &[&str]) -> CommandOutput {
        self.run_with(line, "")
    }

    pub fn run_with(&self, line: &[&str], stdin: &str) -> CommandOutput {
        let mut child = self.spawn(line);
        let mut pipe = child.stdin.take().expect("its stdin");
        // A command that does not read its input may have exited already.
        pipe.write_all(stdin.as_bytes()).ok();
        drop(pipe);
        CommandOutput::wait(child, line)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(node) = self.node.take() {
            let mut restarted = node.supervisor().tasks().to_vec();
            restarted.retain(|task| task.restarts() > 0);
            self.runtime.block_on(node.stop(Duration::from_secs(5)));
            assert!(
                restarted.is_empty() || std::thread::panicking(),
                "tasks panicked: {restarted:?}"
            );
        }
    }
}
