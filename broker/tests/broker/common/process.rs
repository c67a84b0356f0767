//! A broker's process and its log. A panic in the log fails the test.

use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

/// Among the environment of a test's broker: the file that its log goes to.
pub const LOG: &str = "TEST_LOG";

const PANIC: &str = "panicked at";

enum BrokerLog {
    File(String),
    /// The thread returns whether it has seen a panic.
    TestOutput(JoinHandle<bool>),
}

/// Killed when dropped.
pub struct BrokerProcess {
    child: Child,
    log: Option<BrokerLog>,
}

impl BrokerProcess {
    pub fn spawn(mut command: Command, environment: &[(String, String)]) -> Self {
        let log = match environment.iter().find(|(name, _)| name == LOG) {
            Some((_, path)) => {
                let file = std::fs::File::options()
                    .create(true)
                    .append(true)
                    .open(path);
                command.stderr(file.expect("a log"));
                BrokerLog::File(path.clone())
            }
            None => {
                let (reader, writer) = std::io::pipe().expect("a pipe");
                command.stderr(writer);
                BrokerLog::TestOutput(std::thread::spawn(|| copy_to_test_output(reader)))
            }
        };
        Self {
            child: command.spawn().expect("the broker's binary runs"),
            log: Some(log),
        }
    }
}

/// The test harness captures `eprintln!` in a test's threads, but not a child's stderr.
fn copy_to_test_output(log: std::io::PipeReader) -> bool {
    static PROCESSES: AtomicUsize = AtomicUsize::new(0);
    let (process, mut has_panicked) = (PROCESSES.fetch_add(1, Ordering::Relaxed), false);
    for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        has_panicked |= line.contains(PANIC);
        eprintln!("[{process}] {line}");
    }
    has_panicked
}

impl Deref for BrokerProcess {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for BrokerProcess {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // It may have ended already, which is what some tests are about.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let has_panicked = self.log.take().is_some_and(|log| match log {
            BrokerLog::TestOutput(reader) => reader.join().unwrap_or(true),
            BrokerLog::File(path) => {
                let log = std::fs::read_to_string(path).unwrap_or_default();
                log.find(PANIC)
                    .inspect(|at| eprintln!("{}", &log[*at..]))
                    .is_some()
            }
        });
        assert!(
            !has_panicked || std::thread::panicking(),
            "a broker panicked; see its log above"
        );
    }
}
