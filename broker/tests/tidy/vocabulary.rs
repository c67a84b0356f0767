//! Names use the terms of Kafka, Raft and Linux.

use crate::sources::sources;
use regex::Regex;

const CHECKED: [&str; 7] = [
    "storage",
    "broker/cluster",
    "broker/groups",
    "broker/kafka",
    "broker/network",
    "broker/replication",
    "client",
];

/// Words that a reader would have to look up, each with the usual term.
const REPLACED: [(&str, &str); 16] = [
    ("dice", "rng"),
    ("door", "listener"),
    ("fate", "outcome"),
    ("hail", "send a heartbeat"),
    ("heard", "heartbeat"),
    ("heir", "transferee"),
    ("judge", "check"),
    ("ledger", "segment index"),
    ("parcel", "chunk"),
    ("patience", "timeout"),
    ("room", "space or capacity"),
    ("said", "message or output"),
    ("shelf", "pool"),
    ("told", "response"),
    ("verdict", "decision"),
    ("wanted", "requested"),
];

#[test]
fn declarations_use_standard_terms() {
    let keywords = "fn|struct|enum|trait|type|const|static|mod|let(?: mut)?";
    let declaration =
        Regex::new(&format!(r"(?-u:\b)(?:{keywords}) ([A-Za-z0-9_]+)")).expect("a pattern");
    let word = Regex::new("[A-Z][a-z]+|[a-z]+|[A-Z]+").expect("a pattern");
    let mut problems = Vec::new();
    for (path, text) in CHECKED.into_iter().flat_map(sources) {
        let code = text
            .lines()
            .filter_map(|line| line.split(['"', '/']).next());
        for declared in code.flat_map(|line| declaration.captures_iter(line)) {
            let name = &declared[1];
            for word in word
                .find_iter(name)
                .map(|word| word.as_str().to_lowercase())
            {
                let singular = word.trim_end_matches('s');
                if let Some((_, term)) = REPLACED.iter().find(|(old, _)| *old == singular) {
                    problems.push(format!("{}: {name}: use {term}", path.display()));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
