//! Asks for confirmation before a destructive action.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::failure::Failure;

/// The question that most commands ask.
pub const DELETE: &str = "Delete permanently?";

/// Checks that `--yes` was given or that stdin is a terminal.
///
/// # Errors
/// Returns a usage error otherwise.
pub fn require_terminal_or_yes(yes: bool, action: &str) -> Result<(), Failure> {
    if yes || io::stdin().is_terminal() {
        return Ok(());
    }
    let failure = Failure::usage(format!(
        "{action} requires confirmation, but stdin is not a terminal"
    ));
    Err(failure.hint("pass --yes to confirm"))
}

/// Prints `summary` and asks `question`, on stderr because stdout is for data.
///
/// # Errors
/// If the terminal is gone.
pub fn prompt(summary: &str, question: &str) -> Result<bool, Failure> {
    let ask = || {
        let mut stderr = io::stderr().lock();
        write!(stderr, "{summary}{question} [y/N] ")?;
        stderr.flush()?;
        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer)?;
        Ok(is_yes(&answer))
    };
    ask().map_err(|error| Failure::io("cannot ask", &error))
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_is_yes() {
        assert!(is_yes("y\n") && is_yes("Yes\n"));
        assert!(!is_yes("\n") && !is_yes("no\n") && !is_yes("") && !is_yes("yesterday\n"));
    }
}
