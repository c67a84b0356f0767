//! The events of a run, in simulated time. A seed must reproduce them byte for byte.

use std::fmt::{Arguments, Write};

pub struct Trace {
    pub now: u64,
    pub text: String,
    /// Also records every message, which costs time.
    pub is_detailed: bool,
    prints: bool,
}

impl Default for Trace {
    fn default() -> Self {
        let prints = std::env::var_os("LOGD_SIM_TRACE").is_some();
        Self {
            now: 0,
            text: String::new(),
            is_detailed: prints,
            prints,
        }
    }
}

impl Trace {
    pub fn log(&mut self, line: Arguments<'_>) {
        let from = self.text.len();
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "{:>7} {line}", self.now);
        if self.prints {
            eprint!("{}", &self.text[from..]);
        }
    }

    pub fn detail(&mut self, line: impl FnOnce() -> String) {
        if self.is_detailed {
            self.log(format_args!("{}", line()));
        }
    }

    /// Adds the last lines to an error.
    pub fn explain(&self, error: &str) -> String {
        let lines: Vec<_> = self.text.lines().collect();
        let tail = lines[lines.len().saturating_sub(20)..].join("\n");
        format!("{error}\nat {} ms, after:\n{tail}\n", self.now)
    }
}
