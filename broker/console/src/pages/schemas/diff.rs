//! The lines in which two schemas differ.

use std::time::{Duration, Instant};

use serde::Serialize;
use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline, group_diff_ops};

const CONTEXT_LINES: usize = 4;
const LINES_MAX: usize = 2_000;

/// After this time the result is still correct, but may show more lines than necessary.
const TIME_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Default, Serialize)]
pub(super) struct Diff {
    /// Each with its kind: `same`, `added`, `removed`, or `gap` in place of unchanged lines.
    lines: Vec<(&'static str, String)>,
    is_truncated: bool,
}

impl Diff {
    pub fn between(old: &str, new: &str) -> Diff {
        let (old, new) = (Vec::from_iter(old.lines()), Vec::from_iter(new.lines()));
        let deadline = Some(Instant::now() + TIME_MAX);
        let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, deadline);
        let mut diff = Diff::default();
        for hunk in group_diff_ops(operations, CONTEXT_LINES) {
            if !diff.lines.is_empty() {
                diff.lines.push(("gap", String::new()));
            }
            for change in hunk
                .iter()
                .flat_map(|operation| operation.iter_changes(&old, &new))
            {
                if diff.lines.len() >= LINES_MAX {
                    diff.is_truncated = true;
                    return diff;
                }
                let kind = match change.tag() {
                    ChangeTag::Equal => "same",
                    ChangeTag::Insert => "added",
                    ChangeTag::Delete => "removed",
                };
                diff.lines.push((kind, change.value().to_owned()));
            }
        }
        diff
    }
}
