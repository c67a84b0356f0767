//! The output of a finished command, with assertions about it.

use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::Value;

/// Only keeps a broken test from hanging.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// The exit code, stdout and stderr of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub line: String,
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    pub fn wait(child: Child, line: &[&str]) -> CommandOutput {
        let output = child.wait_with_output().expect("it ends");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
        CommandOutput {
            line: line.join(" "),
            code: output.status.code(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }

    /// Repeats a command until its stdout contains `text`.
    pub fn poll_for(text: &str, run: impl Fn() -> CommandOutput) -> CommandOutput {
        let begun = Instant::now();
        loop {
            let output = run();
            if output.out.contains(text) {
                return output;
            }
            assert!(begun.elapsed() < DEADLINE, "no {text:?} in {output:#?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn code(&self, expected: i32) -> &CommandOutput {
        assert_eq!(self.code, Some(expected), "logctl {}: {self:#?}", self.line);
        self
    }

    pub fn out(&self, expected: &str) -> &CommandOutput {
        assert_eq!(self.out, expected, "{self:#?}");
        self
    }

    pub fn err(&self, expected: &str) -> &CommandOutput {
        assert_eq!(self.err, expected, "{self:#?}");
        self
    }

    pub fn says(&self, text: &str) -> &CommandOutput {
        assert!(self.err.contains(text), "{text:?} in {self:#?}");
        self
    }

    pub fn json(&self) -> Value {
        let parsed = serde_json::from_str(&self.out);
        parsed.unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }
}
