//! The house's own rules, held by a test: which room may use which, who names openraft, where `unsafe`
//! may stand, and how long a file may grow.

#![allow(
    clippy::panic,
    reason = "a helper of tests says what it expects by panicking"
)]

mod imports;

use imports::{Imports, Module};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Lines a hand-written file may have. Lower it when the longest one shrinks; do not raise it.
const LINES_MAX: usize = 700;

/// The broker's crates share one namespace: each imports the modules below it into its root.
const BROKER_CRATES: [&str; 3] = ["broker/base/src", "broker/replication/src", "broker/src"];

/// `room: what it may use`. A room may always use itself.
const EDGES: &[(&str, &[&str])] = &[
    ("main", &["cli", "cluster", "config", "metrics", "node"]),
    ("cli", &["config", "node"]),
    ("embedded", &["config", "node"]),
    (
        "node",
        &[
            "access",
            "admin",
            "api",
            "authorizer",
            "cluster",
            "config",
            "console",
            "consumer_groups",
            "coordinators",
            "http",
            "internal",
            "login",
            "metrics",
            "objects",
            "operator",
            "partition",
            "peers",
            "raft",
            "s3",
            "server",
            "tls",
            "transactions",
            "tree",
            "zookeeper",
        ],
    ),
    (
        "console",
        &[
            "access",
            "admin",
            "authorizer",
            "cluster",
            "config",
            "http",
            "internal",
            "login",
            "metrics",
            "operator",
            "server",
            "tls",
        ],
    ),
    (
        "internal",
        &[
            "access", "api", "cluster", "config", "peers", "raft", "server",
        ],
    ),
    ("admin", &["config", "http", "metrics", "tls"]),
    (
        "s3",
        &[
            "access",
            "authorizer",
            "cluster",
            "config",
            "http",
            "metrics",
            "server",
            "tls",
        ],
    ),
    ("http", &["tls"]),
    (
        "server",
        &["access", "api", "config", "login", "metrics", "tls"],
    ),
    (
        "api",
        &[
            "access",
            "authorizer",
            "cluster",
            "config",
            "consumer_groups",
            "coordinators",
            "metrics",
            "partition",
            "transactions",
        ],
    ),
    (
        "transactions",
        &[
            "cluster",
            "consumer_groups",
            "coordinators",
            "metrics",
            "partition",
            "raft",
        ],
    ),
    (
        "zookeeper",
        &[
            "access",
            "authorizer",
            "cluster",
            "config",
            "coordinators",
            "login",
            "metrics",
            "peers",
            "server",
            "tls",
            "tree",
        ],
    ),
    (
        "objects",
        &[
            "cluster",
            "config",
            "coordinators",
            "metrics",
            "partition",
            "peers",
            "raft",
        ],
    ),
    ("tree", &["cluster", "coordinators", "partition"]),
    ("authorizer", &["access", "cluster", "config", "metrics"]),
    (
        "operator",
        &["access", "cluster", "config", "partition", "peers"],
    ),
    (
        "consumer_groups",
        &[
            "access",
            "cluster",
            "config",
            "coordinators",
            "metrics",
            "partition",
        ],
    ),
    (
        "coordinators",
        &["cluster", "config", "partition", "peers", "raft"],
    ),
    (
        "cluster",
        &["access", "config", "metrics", "partition", "peers", "raft"],
    ),
    ("test_support", &["config", "partition", "raft"]),
    ("peers", &["config", "metrics", "raft", "tls"]),
    ("partition", &["config", "metrics", "raft"]),
    ("raft", &["metrics"]),
    ("login", &["access", "config"]),
    ("tls", &["config", "metrics"]),
    ("config", &["access"]),
    ("access", &[]),
    ("metrics", &[]),
];

/// The same inside rooms that have rooms.
const INNER_EDGES: &[(&str, &[&str])] = &[
    (
        "cluster::forced_recovery",
        &[
            "cluster::handle",
            "cluster::membership",
            "cluster::metadata",
            "cluster::moving",
            "cluster::replicas",
        ],
    ),
    (
        "cluster::failover",
        &["cluster::handle", "cluster::metadata"],
    ),
    (
        "cluster::membership",
        &[
            "cluster::failover",
            "cluster::handle",
            "cluster::leaders",
            "cluster::metadata",
            "cluster::moving",
            "cluster::replicas",
        ],
    ),
    (
        "cluster::balance",
        &[
            "cluster::changes",
            "cluster::handle",
            "cluster::load",
            "cluster::metadata",
            "cluster::moving",
        ],
    ),
    (
        "cluster::changes",
        &[
            "cluster::handle",
            "cluster::leaders",
            "cluster::metadata",
            "cluster::moving",
        ],
    ),
    (
        "cluster::moving",
        &["cluster::handle", "cluster::leaders", "cluster::metadata"],
    ),
    (
        "cluster::replicas",
        &["cluster::handle", "cluster::leaders", "cluster::metadata"],
    ),
    (
        "cluster::leaders",
        &["cluster::handle", "cluster::metadata"],
    ),
    // It holds what the others keep: the table of leaders, who this broker is, whether its disk may vote.
    (
        "cluster::handle",
        &[
            "cluster::balance",
            "cluster::leaders",
            "cluster::load",
            "cluster::membership",
            "cluster::metadata",
            "cluster::replicas",
        ],
    ),
    ("cluster::load", &["cluster::handle", "cluster::metadata"]),
    ("cluster::metadata", &[]),
    ("config::live", &["config::start", "config::topic"]),
    ("config::start", &["config::group", "config::topic"]),
    ("config::group", &["config::topic"]),
    ("config::topic", &[]),
];

/// Known import cycles: the first top-level module in each, and its number of files. Shrink this list; add nothing.
const CIRCLES: &[(&str, usize)] = &[
    ("broker/base/src/config", 3),
    ("broker/base/src/config", 3),
    ("broker/replication/src/peers", 4),
    ("broker/replication/src/partition", 2),
    ("broker/replication/src/raft", 2),
    ("broker/src/api", 4),
    ("broker/src/consumer_groups", 3),
    ("broker/src/consumer_groups", 3),
    ("broker/src/node", 2),
    ("client/src/producer", 3),
    ("client/src/bin/logctl/consume", 5),
    ("client/src/bin/logctl/ca", 2),
    ("client/src/bin/logctl/ca", 2),
    ("client/src/bin/logctl/cli", 2),
    ("client/src/bin/logctl/dev", 2),
    ("client/src/bin/logctl/discovery", 2),
    ("client/src/bin/logctl/doctor", 2),
    ("client/src/bin/logctl/produce", 2),
    ("proto/codec/src/record_batch", 3),
    ("proto/codec/src/api", 2),
    ("storage/src/commit_queue", 4),
    ("storage/src/segment", 2),
    ("storage/src/vfs", 2),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace")
        .to_owned()
}

fn rust_files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a readable folder") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_name()
            .and_then(|n| n.to_str())
            .unwrap_or_default();
        if path.is_dir() && !matches!(name, "target" | ".git" | "node_modules") {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

fn sources(under: &str) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    rust_files(&root().join(under), &mut files);
    files
        .into_iter()
        .map(|p| {
            let text = fs::read_to_string(&p).expect("UTF-8");
            (p, text)
        })
        .collect()
}

/// The broker's files by their modules' paths, with their texts.
fn modules() -> BTreeMap<Module, String> {
    BROKER_CRATES
        .iter()
        .flat_map(|dir| crate_modules(dir, "lib"))
        .collect()
}

/// The files of one crate by module path. `root_file` is `lib` or `main`; binaries in `bin` are crates of their own.
fn crate_modules(dir: &str, root_file: &str) -> BTreeMap<Module, String> {
    let mut modules = BTreeMap::new();
    for (path, text) in sources(dir) {
        let inside = path
            .strip_prefix(root().join(dir))
            .expect("a file of the crate");
        if !inside.starts_with("bin") {
            let segments = inside.with_extension("");
            let segments = segments.iter().map(|s| s.to_string_lossy());
            let segments = segments.filter(|s| s != "mod" && s != root_file);
            modules.insert(segments.collect::<Vec<_>>().join("::"), text);
        }
    }
    modules
}

/// The source directory of each library and binary, with its root file. A library counts for a binary beside it.
fn crate_roots() -> BTreeMap<String, &'static str> {
    let mut files = Vec::new();
    for dir in ["proto", "storage", "broker", "client", "benches"] {
        rust_files(&root().join(dir), &mut files);
    }
    let mut roots = BTreeMap::new();
    for name in ["main", "lib"] {
        for file in files.iter().filter(|f| f.ends_with(format!("{name}.rs"))) {
            let dir = file.parent().and_then(|dir| dir.strip_prefix(root()).ok());
            let dir = dir.filter(|dir| dir.iter().any(|part| part == "src"));
            roots.extend(dir.map(|dir| (dir.display().to_string(), name)));
        }
    }
    roots
}

fn room_of(module: &str) -> &str {
    module.split("::").next().unwrap_or_default()
}

/// The room inside a room, if it is in one.
fn inner_room_of(module: &str) -> Option<&str> {
    let inner = |(room, _): &&(&'static str, _)| {
        let rest = module.strip_prefix(room);
        rest.is_some_and(|r| r.is_empty() || r.starts_with("::"))
    };
    INNER_EDGES.iter().find(inner).map(|(room, _)| *room)
}

fn is_test(module: &str) -> bool {
    let mut segments = module.split("::");
    segments.any(|s| s == "tests" || s.ends_with("_tests") || s.starts_with("test_"))
}

#[test]
fn rooms_use_only_what_lies_below_them() {
    let allowed = |edges: &[(&str, &[&str])], from: &str, to: &str| {
        let room = edges.iter().find(|(room, _)| *room == from);
        room.is_some_and(|(_, below)| below.contains(&to))
    };
    let mut wrong = BTreeSet::new();
    for (module, needed) in Imports::of(&modules()).0 {
        for needed in needed.iter().filter(|m| !m.is_empty() && !is_test(m)) {
            let (from, to) = (room_of(&module), room_of(needed));
            if from != to && !allowed(EDGES, from, to) {
                wrong.insert(format!("{from} uses {to}: {module} needs {needed}"));
            }
            let inner = (inner_room_of(&module), inner_room_of(needed));
            if let (Some(from), Some(to)) = inner
                && from != to
                && room_of(from) == room_of(to)
                && !allowed(INNER_EDGES, from, to)
            {
                wrong.insert(format!("{from} uses {to}: {module} needs {needed}"));
            }
        }
    }
    let wrong: Vec<String> = wrong.into_iter().collect();
    assert!(wrong.is_empty(), "not in the tables:\n{}", wrong.join("\n"));
}

/// Otherwise the table above could grow an edge that ties the Kafka code to an optional service.
#[test]
fn only_the_wiring_may_depend_on_the_zookeeper_service() {
    for (module, dependencies) in EDGES {
        let depends = dependencies
            .iter()
            .any(|d| ["tree", "zookeeper"].contains(d));
        assert!(
            !depends || ["node", "zookeeper"].contains(module),
            "{module}"
        );
    }
}

#[test]
fn no_new_circle_of_files() {
    let (mut found, mut described) = (Vec::new(), Vec::new());
    for (dir, root_file) in crate_roots() {
        for cycle in Imports::of(&crate_modules(&dir, root_file)).circles() {
            let first = Some(room_of(cycle.first().expect("a file"))).filter(|m| !m.is_empty());
            found.push((format!("{dir}/{}", first.unwrap_or(root_file)), cycle.len()));
            described.push(format!("{dir}: {cycle:?}"));
        }
    }
    let found: Vec<(&str, usize)> = found.iter().map(|(at, len)| (at.as_str(), *len)).collect();
    assert_eq!(found, CIRCLES, "in full:\n{}", described.join("\n"));
}

#[test]
fn only_the_raft_room_names_openraft() {
    let named: Vec<_> = sources("broker/replication/src")
        .into_iter()
        .filter(|(p, text)| {
            !p.starts_with(root().join("broker/replication/src/raft"))
                && text
                    .lines()
                    .any(|l| !l.trim_start().starts_with("//") && l.contains("openraft::"))
        })
        .collect();
    assert!(
        named.is_empty(),
        "openraft is named in {:?}",
        named.iter().map(|(p, _)| p).collect::<Vec<_>>()
    );
}

#[test]
fn unsafe_stands_in_one_file_and_says_why() {
    for krate in ["proto", "storage", "broker", "client", "benches"] {
        for (path, text) in sources(krate) {
            let blocks = text
                .lines()
                .filter(|l| {
                    !l.trim_start().starts_with("//")
                        && (l.contains("unsafe {")
                            || l.contains("unsafe impl")
                            || l.contains("unsafe fn"))
                })
                .count();
            if path.ends_with("storage/src/mmap.rs") {
                assert!(
                    text.matches("// SAFETY:").count() >= blocks,
                    "every unsafe block in mmap.rs says why it is sound"
                );
            } else if !path.ends_with("tests/tidy/main.rs") {
                assert_eq!(blocks, 0, "unsafe in {}", path.display());
            }
        }
    }
}

#[test]
fn no_file_grows_past_what_a_head_can_hold() {
    let mut long = Vec::new();
    for krate in ["proto", "storage", "broker", "client", "benches"] {
        for (path, text) in sources(krate) {
            if text.lines().count() > LINES_MAX {
                long.push(format!(
                    "{} has {} lines",
                    path.display(),
                    text.lines().count()
                ));
            }
        }
    }
    assert!(long.is_empty(), "{}", long.join("\n"));
}

#[test]
fn no_test_is_switched_off() {
    for krate in ["proto", "storage", "broker", "client", "benches"] {
        for (path, text) in sources(krate) {
            let switch = concat!("#[ig", "nore");
            // The `shells` stage runs the ignored tests of this one target.
            let runs_in_ci = |line: &str| {
                path.to_string_lossy().contains("client/tests/logctl/")
                    && line.contains("`.ci/run shells`")
            };
            assert!(
                !text
                    .lines()
                    .any(|line| line.contains(switch) && !runs_in_ci(line)),
                "{} has a test that never runs",
                path.display()
            );
        }
    }
}

/// With two providers of cryptography in one program, rustls panics when it is to choose one.
#[test]
fn secure_trap_12_whoever_sets_up_tls_names_the_provider() {
    let mut silent = Vec::new();
    for krate in ["proto", "storage", "broker", "client", "benches"] {
        for (path, text) in sources(krate) {
            for who in [
                "ServerConfig",
                "ClientConfig",
                "ClientVerifier",
                "ServerVerifier",
            ] {
                let chosen = format!("{who}::{}", "builder(");
                if text.contains(&chosen) {
                    silent.push(format!("{}: {chosen}", path.display()));
                }
            }
        }
    }
    let instead = "use builder_with_provider";
    assert!(silent.is_empty(), "{instead}:\n{}", silent.join("\n"));
}

/// What is written about the program names files by the end of their paths: `storage/src/wal.rs`, `membership/rejoin`.
#[test]
fn documents_name_files_that_are_there() {
    let krates = ["proto", "storage", "broker", "client", "benches"];
    let mut there: BTreeSet<String> = BTreeSet::new();
    for (path, _) in krates.into_iter().flat_map(sources) {
        let path = path.to_string_lossy().replace("/mod.rs", "");
        there.insert(path.trim_end_matches(".rs").to_owned());
    }
    let is_there = |name: &str| {
        let end = format!("/{}", name.trim_end_matches('/').trim_end_matches(".rs"));
        there.iter().any(|path| path.ends_with(&end)) || root().join(name).exists()
    };
    let internals = fs::read_dir(root().join("docs/internals")).expect("the pages");
    let pages = internals.map(|page| page.expect("a page").path());
    let mut wrong = Vec::new();
    for page in pages.chain([root().join("ARCHITECTURE.md")]) {
        let text = fs::read_to_string(&page).expect("UTF-8");
        for name in text.split('`').skip(1).step_by(2) {
            let is_path = |c: char| c.is_ascii_lowercase() || matches!(c, '_' | '/' | '.');
            let names_a_file = name.ends_with(".rs") || name.contains('/');
            if names_a_file && name.chars().all(is_path) && !is_there(name) {
                wrong.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "no such files:\n{}", wrong.join("\n"));
}
