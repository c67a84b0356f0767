//! Checks of the repository that neither the compiler nor clippy makes.

#![allow(clippy::panic, reason = "a test's support code fails by panicking")]

mod imports;
mod layering;
mod rules;
mod sources;
mod types;
mod vocabulary;

use sources::{all_sources, root, sources};
use std::collections::BTreeSet;
use std::fs;

/// Enough for a large type with its tests.
const LINES_MAX: usize = 1_500;

#[test]
fn only_the_raft_module_uses_openraft() {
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

/// A lookup of its own could bypass the ACLs, or expose a private topic.
#[test]
fn handlers_of_records_find_topics_only_through_the_resolver() {
    let handlers = [
        "produce",
        "fetch/reader",
        "share/fetch",
        "list_offsets",
        "delete_records",
        "leader_epoch",
        "producers",
    ];
    for handler in handlers {
        let path = root().join(format!("broker/kafka/src/api/{handler}.rs"));
        let text = fs::read_to_string(&path).expect("a handler");
        assert!(
            text.contains("TopicResolver::new("),
            "{handler} has no resolver"
        );
        for lookup in [
            ".question(",
            ".partition_by_name(",
            ".topic_by_id(",
            ".internal",
        ] {
            assert!(!text.contains(lookup), "{handler} uses {lookup}");
        }
    }
}

/// Copies of these steps have differed from port to port.
#[test]
fn ports_leave_logins_to_the_login_service() {
    let is_port = |path: &str| {
        let owners = [
            "/broker/base/",
            "/broker/tests/",
            "/node/authentication.rs",
            "/server/tests.rs",
        ];
        path.contains("/broker/") && !owners.iter().any(|owner| path.contains(owner))
    };
    for (path, text) in all_sources() {
        for step in [
            "Failures>",
            "logged_in(",
            ".auth.certificate_rules",
            "\"logged in\"",
            "PasswordVerifier",
        ] {
            let is_named = is_port(&path.to_string_lossy()) && text.contains(step);
            assert!(!is_named, "{} has {step}", path.display());
        }
    }
}

/// Another loop would bring its own rules for batches and failures.
#[test]
fn only_the_replica_controller_scans_periodically_and_transfers_partitions() {
    let callers = |call: &str| {
        let files = sources("broker/cluster/src").into_iter();
        let calling = files.filter(|(_, text)| text.replace([' ', '\n'], "").contains(call));
        let name = |path: &str| Some(path.split_once("/cluster/src/")?.1.to_owned());
        BTreeSet::from_iter(calling.filter_map(|(path, _)| name(path.to_str()?)))
    };
    let mut scanning = callers("registry.all()");
    // These scan once for a start, a stop, a connection, a request or a change of the metadata.
    for file in [
        "admin/settings.rs",
        "handle.rs",
        "leaders/election.rs",
        "leaders/former_terms.rs",
        "leaders/shutdown.rs",
        "reassignment/planner.rs",
        "replicas/acknowledged.rs",
        "replicas/reconcile.rs",
    ] {
        assert!(scanning.remove(file), "{file} no longer scans");
    }
    assert_eq!(Vec::from_iter(scanning), ["replica_controller/mod.rs"]);
    let transferring = Vec::from_iter(callers(".transfer_partition("));
    assert_eq!(transferring, ["replica_controller/executor.rs"]);
}

#[test]
fn unsafe_is_confined_to_one_file_and_justified() {
    for (path, text) in all_sources() {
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

/// Users' log filters name `logd_client`, and not the crate that implements it.
#[test]
fn the_client_logs_under_its_public_name() {
    let call = regex::Regex::new(r"\b(trace|debug|info|warn|error)(_span)?!\(").expect("a pattern");
    for (path, text) in sources("client/core/src") {
        let named = text.matches("target: LOG_TARGET").count();
        assert_eq!(call.find_iter(&text).count(), named, "{}", path.display());
    }
}

#[test]
fn no_file_is_too_long() {
    let mut long = Vec::new();
    for (path, text) in all_sources() {
        if text.lines().count() > LINES_MAX {
            long.push(format!(
                "{} has {} lines",
                path.display(),
                text.lines().count()
            ));
        }
    }
    assert!(long.is_empty(), "{}", long.join("\n"));
}

#[test]
fn no_test_is_ignored() {
    for (path, text) in all_sources() {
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

/// With two providers of cryptography in one program, rustls panics when it is to choose one.
#[test]
fn secure_trap_12_whoever_sets_up_tls_names_the_provider() {
    let mut silent = Vec::new();
    for (path, text) in all_sources() {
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
    let instead = "use builder_with_provider";
    assert!(silent.is_empty(), "{instead}:\n{}", silent.join("\n"));
}

/// Documents name files by the end of their paths: `storage/src/wal.rs`, `membership/rejoin`.
#[test]
fn files_named_in_documents_exist() {
    let mut there: BTreeSet<String> = BTreeSet::new();
    for (path, _) in all_sources() {
        let path = path.to_string_lossy().replace("/mod.rs", "");
        there.insert(path.trim_end_matches(".rs").to_owned());
    }
    let exists = |name: &str| {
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
            if names_a_file && name.chars().all(is_path) && !exists(name) {
                wrong.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "no such files:\n{}", wrong.join("\n"));
}
