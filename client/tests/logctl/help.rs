//! Compares the help of every command with a checked-in file, so that a change of the command line
//! shows in review.
//!
//! `LOGD_WRITE_HELP=1 cargo test --workspace --test logctl help` writes the files anew.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const REGENERATE: &str = "LOGD_WRITE_HELP=1 cargo test --workspace --test logctl help";

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/logctl/help")
}

/// The help at 100 columns, without colours and without this machine's environment variables.
fn help_of(command: &[String]) -> String {
    let mut logctl = Command::new(env!("CARGO_BIN_EXE_logctl"));
    let invocation = logctl.args(command).arg("--help");
    let invocation = invocation.env_clear().env("COLUMNS", "100").output();
    let invocation = invocation.expect("logctl runs");
    assert!(invocation.status.success(), "{command:?}: {invocation:?}");
    let text = String::from_utf8(invocation.stdout).expect("UTF-8");
    let lines = text.lines().map(|line| line.trim_end().to_owned() + "\n");
    lines.collect()
}

/// The names below `Commands:`. Wrapped descriptions are indented further, and are skipped.
fn commands_in(help: &str) -> Vec<String> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = lines.take_while(|line| !line.is_empty());
    let names = names.filter_map(|line| line.strip_prefix("  "));
    let names = names.filter(|line| !line.starts_with(' '));
    let names = names.filter_map(|line| line.split_whitespace().next());
    names
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

fn all_help() -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut waiting = vec![Vec::new()];
    while let Some(command) = waiting.pop() {
        let help = help_of(&command);
        for name in commands_in(&help) {
            waiting.push([&command[..], &[name]].concat());
        }
        let file = [&["logctl".to_owned()], &command[..]].concat().join("-") + ".txt";
        all.insert(file, help);
    }
    all
}

#[test]
fn help_is_as_in_its_files() {
    let (now, folder) = (all_help(), folder());
    assert!(now.len() > 30, "every command: {:?}", now.keys());
    let existing = fs::read_dir(&folder).expect("the folder of help");
    let existing = existing.map(|file| file.expect("a file").file_name());
    let existing: Vec<String> = existing
        .filter_map(|name| name.into_string().ok())
        .collect();
    let unknown = existing.iter().filter(|name| !now.contains_key(*name));
    if std::env::var_os("LOGD_WRITE_HELP").is_some() {
        for name in unknown {
            fs::remove_file(folder.join(name)).expect("an old file goes");
        }
        for (name, help) in &now {
            fs::write(folder.join(name), help).expect("a file is written");
        }
        return;
    }
    let unknown: Vec<&String> = unknown.collect();
    assert!(
        unknown.is_empty(),
        "no command has {unknown:?}: {REGENERATE}"
    );
    for (name, help) in &now {
        let written = fs::read_to_string(folder.join(name));
        let written = written.unwrap_or_else(|error| panic!("{name}: {error}: {REGENERATE}"));
        assert_eq!(
            &written, help,
            "{name} is not what logctl says: {REGENERATE}"
        );
    }
}

#[test]
fn version_shows_the_commit() {
    let output = Command::new(env!("CARGO_BIN_EXE_logctl"))
        .arg("--version")
        .output();
    let text = String::from_utf8(output.expect("logctl runs").stdout).expect("UTF-8");
    let prefix = concat!("logctl ", env!("CARGO_PKG_VERSION"), " (commit ");
    assert!(text.starts_with(prefix) && text.ends_with(")\n"), "{text}");
}
