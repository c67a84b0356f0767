//! Which module may import which, where crate boundaries do not already decide it.

use crate::imports::Imports;
use crate::sources::{crate_modules, crate_roots, is_test, root};
use std::fs;

/// Modules, each with those of the same table that it may import.
type Layers = &'static [(&'static str, &'static [&'static str])];

/// These share one namespace: each imports the modules of those before it into its root.
const CORE_CRATES: &[&str] = &["broker/base/src", "broker/replication/src", "broker/src"];

const CORE: Layers = &[
    ("main", &["cli", "config", "metrics", "node"]),
    ("cli", &["admin", "config", "node"]),
    ("embedded", &["config", "node"]),
    (
        "node",
        &[
            "access",
            "admin",
            "config",
            "internal",
            "lag",
            "login",
            "metrics",
            "operator",
            "partition",
            "peers",
            "raft",
            "tasks",
            "tls",
        ],
    ),
    ("internal", &["access", "peers", "raft"]),
    ("lag", &["partition"]),
    ("admin", &["config", "metrics", "tls"]),
    (
        "operator",
        &["access", "config", "metrics", "partition", "peers"],
    ),
    ("test_support", &["config", "partition", "raft"]),
    (
        "peers",
        &[
            "config",
            "login",
            "metrics",
            "partition",
            "raft",
            "tasks",
            "tls",
            "wakeups",
        ],
    ),
    ("partition", &["config", "metrics", "raft"]),
    ("raft", &["metrics"]),
    ("login", &["access", "backoff", "config", "metrics", "tls"]),
    ("tls", &["config", "metrics", "tasks"]),
    ("config", &["access", "watch"]),
    ("access", &[]),
    ("metrics", &[]),
    ("backoff", &[]),
    ("blocking", &[]),
    ("tasks", &["backoff"]),
    ("text", &[]),
    ("wakeups", &[]),
    ("watch", &[]),
];

const CLUSTER: Layers = &[
    (
        "handle",
        &[
            "admin",
            "balance",
            "controller",
            "failover",
            "forced_recovery",
            "freshness",
            "leaders",
            "liveness",
            "load",
            "membership",
            "metadata",
            "metadata_client",
            "placement_controller",
            "producer_ids",
            "reassignment",
            "replica_controller",
            "replicas",
        ],
    ),
    (
        "replica_controller",
        &["failover", "leaders", "metadata", "reassignment"],
    ),
    (
        "forced_recovery",
        &[
            "leaders",
            "lineage",
            "liveness",
            "membership",
            "metadata",
            "metadata_client",
            "reassignment",
            "replicas",
        ],
    ),
    (
        "placement_controller",
        &[
            "controller",
            "leaders",
            "metadata",
            "metadata_client",
            "reassignment",
        ],
    ),
    (
        "controller",
        &[
            "balance",
            "leaders",
            "liveness",
            "load",
            "metadata",
            "metadata_client",
            "reassignment",
        ],
    ),
    (
        "peer_requests",
        &[
            "failover", "handle", "identity", "leaders", "lineage", "metadata", "replicas",
        ],
    ),
    (
        "admin",
        &[
            "leaders",
            "liveness",
            "load",
            "metadata",
            "metadata_client",
            "reassignment",
        ],
    ),
    (
        "balance",
        &[
            "admin",
            "leaders",
            "liveness",
            "metadata",
            "metadata_client",
            "reassignment",
        ],
    ),
    (
        "membership",
        &[
            "identity",
            "leaders",
            "lineage",
            "metadata",
            "metadata_client",
            "replicas",
        ],
    ),
    (
        "reassignment",
        &["leaders", "liveness", "metadata", "metadata_client"],
    ),
    (
        "start",
        &[
            "controller",
            "handle",
            "membership",
            "metadata",
            "peer_requests",
        ],
    ),
    ("failover", &["leaders", "metadata", "metadata_client"]),
    ("leaders", &["liveness", "metadata", "metadata_client"]),
    ("load", &["liveness", "metadata", "metadata_client"]),
    ("metadata_client", &["identity", "lineage", "metadata"]),
    ("replicas", &["leaders", "metadata", "metadata_client"]),
    ("identity", &["lineage", "metadata"]),
    ("producer_ids", &["metadata", "metadata_client"]),
    ("freshness", &["metadata_client"]),
    ("liveness", &["metadata_client"]),
    ("lineage", &[]),
    ("metadata", &[]),
];

const CONFIG: Layers = &[
    ("config::live", &["config::start", "config::topic"]),
    ("config::start", &["config::group", "config::topic"]),
    ("config::group", &["config::topic"]),
    ("config::topic", &[]),
];

const LAYERS: &[(&[&str], Layers)] = &[
    (CORE_CRATES, CORE),
    (&["broker/cluster/src"], CLUSTER),
    (CORE_CRATES, CONFIG),
    (&["broker/kafka/src"], &[("server", &["api"]), ("api", &[])]),
    (
        &["broker/network/src"],
        &[("http", &[]), ("authorizer", &[])],
    ),
    (
        &["broker/zookeeper/src"],
        &[("server", &["tree"]), ("tree", &[])],
    ),
    (
        &["broker/s3/src"],
        &[
            ("server", &[]),
            ("handlers", &[]),
            ("objects", &["index"]),
            ("index", &[]),
        ],
    ),
];

/// Known import cycles: the first top-level module in each, and its number of files. Shrink this list; add nothing.
const KNOWN_CYCLES: &[(&str, usize)] = &[
    ("broker/groups/src/coordinator", 3),
    ("broker/groups/src/classic", 2),
    ("broker/kafka/src/api", 4),
    ("broker/replication/src/peers", 3),
    ("broker/replication/src/raft", 2),
    ("client/cli/src/ca", 2),
    ("client/cli/src/cli", 2),
    ("client/cli/src/dev", 2),
    ("client/cli/src/discovery", 2),
    ("client/cli/src/doctor", 2),
    ("client/core/src/producer", 3),
    ("client/records/src/produce", 2),
    ("proto/codec/src/record_batch", 3),
    ("proto/codec/src/api", 2),
    ("storage/src/commit_queue", 4),
    ("storage/src/segment", 2),
    ("storage/src/vfs", 2),
];

fn top_level(module: &str) -> &str {
    module.split("::").next().unwrap_or_default()
}

#[test]
fn modules_import_only_lower_layers() {
    let mut wrong = Vec::new();
    for &(crates, layers) in LAYERS {
        let layer_of = |module: &str| {
            let path = format!("{module}::");
            layers
                .iter()
                .find(|(name, _)| path.starts_with(&format!("{name}::")))
        };
        let modules = crates.iter().flat_map(|dir| crate_modules(dir, "lib"));
        for (module, imports) in Imports::of(&modules.collect()).0 {
            let Some((from, allowed)) = layer_of(&module) else {
                if layers == CORE && !module.is_empty() {
                    wrong.push(format!("{module} is in no layer"));
                }
                continue;
            };
            for import in imports.iter().filter(|import| !is_test(import)) {
                if let Some((to, _)) = layer_of(import)
                    && to != from
                    && !allowed.contains(to)
                {
                    wrong.push(format!(
                        "{from} may not use {to}: {module} imports {import}"
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Cargo would accept such a dependency, and the Kafka code would be tied to the service.
#[test]
fn only_logd_and_the_console_depend_on_optional_services() {
    for entry in fs::read_dir(root().join("broker")).expect("a readable folder") {
        let dir = entry.expect("an entry").path();
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap_or_default();
        for service in [
            "logd-zookeeper",
            "logd-s3",
            "logd-tiered",
            "logd-mirror",
            "logd-registry",
            "logd-console",
        ] {
            let depends = manifest.lines().any(|line| line.starts_with(service));
            assert!(
                !depends || dir.ends_with("console"),
                "{dir:?} uses {service}"
            );
        }
    }
}

#[test]
fn no_new_import_cycle() {
    let (mut found, mut described) = (Vec::new(), Vec::new());
    for (dir, root_file) in crate_roots() {
        for cycle in Imports::of(&crate_modules(&dir, root_file)).cycles() {
            let first = Some(top_level(cycle.first().expect("a file"))).filter(|m| !m.is_empty());
            found.push((format!("{dir}/{}", first.unwrap_or(root_file)), cycle.len()));
            described.push(format!("{dir}: {cycle:?}"));
        }
    }
    let found: Vec<(&str, usize)> = found.iter().map(|(at, len)| (at.as_str(), *len)).collect();
    assert_eq!(found, KNOWN_CYCLES, "in full:\n{}", described.join("\n"));
}
