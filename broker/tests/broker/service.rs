//! A broker that systemd has started says how it is.

use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Listens as systemd does, and gives what it hears.
struct Manager(UnixDatagram);

impl Manager {
    fn at(path: &Path) -> Self {
        let socket = UnixDatagram::bind(path).expect("a socket");
        let patience = Some(Duration::from_secs(60));
        socket.set_read_timeout(patience).expect("a time limit");
        Self(socket)
    }

    fn hears(&self) -> String {
        let mut message = [0; 1024];
        let length = self.0.recv(&mut message).expect("a message in time");
        String::from_utf8(message[..length].to_vec()).expect("UTF-8")
    }

    /// The first message with this line; others may come before it.
    fn hears_of(&self, line: &str) -> String {
        let deadline = Instant::now() + Duration::from_secs(60);
        while Instant::now() < deadline {
            let message = self.hears();
            if message.lines().any(|l| l == line) {
                return message;
            }
        }
        panic!("{line} was not said");
    }
}

fn logd(folder: &Path, more: &[&str]) -> Child {
    let mut logd = Command::new(env!("CARGO_BIN_EXE_logd"));
    for port in ["--kafka-addr", "--admin-addr", "--rpc-addr"] {
        logd.args([port, "127.0.0.1:0"]);
    }
    logd.args(more).arg("--data-dir").arg(folder.join("data"));
    logd.env("NOTIFY_SOCKET", folder.join("notify"));
    let silent = logd.stdin(Stdio::null()).stdout(Stdio::null());
    silent.stderr(Stdio::null()).spawn().expect("a broker")
}

fn terminate(broker: &Child) {
    let id = rustix::process::Pid::from_child(broker);
    rustix::process::kill_process(id, rustix::process::Signal::TERM).expect("it runs");
}

#[test]
fn it_says_that_it_serves_and_that_it_stops() {
    let folder = tempfile::tempdir().expect("a folder");
    let manager = Manager::at(&folder.path().join("notify"));
    let mut broker = logd(folder.path(), &[]);
    manager.hears_of("READY=1");
    terminate(&broker);
    let last = manager.hears();
    assert!(last.starts_with("STOPPING=1\n"), "{last}");
    // 30 seconds for requests, and some to spare.
    assert!(last.contains("\nEXTEND_TIMEOUT_USEC=40000000\n"), "{last}");
    assert!(broker.wait().expect("it ends").success());
    manager.0.set_nonblocking(true).expect("no waiting");
    let more = manager.0.recv(&mut [0; 1]).expect_err("nothing more");
    assert_eq!(more.kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_start_that_takes_long_asks_for_more_time() {
    let folder = tempfile::tempdir().expect("a folder");
    let manager = Manager::at(&folder.path().join("notify"));
    // Held, so that nobody answers there: the broker waits for its cluster.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let seed = silent.local_addr().expect("its address").to_string();
    let mut broker = logd(folder.path(), &["--seed", &seed]);
    for _ in 0..2 {
        let asked = manager.hears();
        let expected =
            format!("EXTEND_TIMEOUT_USEC=60000000\nSTATUS=starting: waiting for {seed} (");
        assert!(asked.starts_with(&expected), "{asked}");
    }
    terminate(&broker);
    broker.wait().expect("it ends");
}

#[test]
fn the_unit_allows_the_system_calls_that_storage_declares_itself() {
    // From `systemd-analyze syscall-filter @system-service`.
    const IN_SYSTEM_SERVICE: [&str; 2] = ["sync_file_range", "fcntl"];
    let unit = include_str!("../../../docker/systemd/logd.service");
    let filters = unit
        .lines()
        .filter_map(|line| line.strip_prefix("SystemCallFilter="));
    let allowed = filters
        .filter(|filter| !filter.starts_with('~'))
        .flat_map(str::split_whitespace);
    let allowed: Vec<&str> = allowed.chain(IN_SYSTEM_SERVICE).collect();
    let source = include_str!("../../../storage/src/mmap.rs");
    let blocks = source
        .split("extern \"C\" {")
        .skip(1)
        .filter_map(|rest| rest.split('}').next());
    let functions = blocks.flat_map(|block| block.split("fn ").skip(1));
    let calls: Vec<&str> = functions
        .filter_map(|rest| rest.split('(').next())
        .collect();
    assert!(calls.contains(&"mincore"), "{calls:?}");
    for call in calls {
        assert!(allowed.contains(&call), "the unit forbids {call}");
    }
}
