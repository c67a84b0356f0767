//! The output of a finished command, with assertions about it.

use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::Value;

/// Only keeps a broken test from hanging.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// The exit code, stdout and stderr of a finished command.
#[derive(Debug)]
pub struct Ended {
    pub line: String,
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Ended {
    pub fn of(child: Child, line: &[&str]) -> Ended {
        let output = child.wait_with_output().expect("it ends");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
        Ended {
            line: line.join(" "),
            code: output.status.code(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }

    /// Repeats a command until its stdout contains `text`.
    pub fn showing(text: &str, run: impl Fn() -> Ended) -> Ended {
        let begun = Instant::now();
        loop {
            let ended = run();
            if ended.out.contains(text) {
                return ended;
            }
            assert!(begun.elapsed() < PATIENCE, "no {text:?} in {ended:#?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn code(&self, expected: i32) -> &Ended {
        assert_eq!(self.code, Some(expected), "logctl {}: {self:#?}", self.line);
        self
    }

    pub fn out(&self, expected: &str) -> &Ended {
        assert_eq!(self.out, expected, "{self:#?}");
        self
    }

    pub fn err(&self, expected: &str) -> &Ended {
        assert_eq!(self.err, expected, "{self:#?}");
        self
    }

    pub fn says(&self, words: &str) -> &Ended {
        assert!(self.err.contains(words), "{words:?} in {self:#?}");
        self
    }

    pub fn json(&self) -> Value {
        let parsed = serde_json::from_str(&self.out);
        parsed.unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }
}
