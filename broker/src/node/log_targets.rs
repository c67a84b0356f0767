//! Translates the old names of modules in `log.level` and `RUST_LOG`, so that they go on working.

/// A module's old name, and the modules that its lines come from now, all below `logd::`. Inner
/// modules come before outer ones.
const RENAMED: &[(&str, &[&str])] = &[
    ("cluster::alter", &["cluster::changes::topic_configs"]),
    ("cluster::back", &["cluster::membership::rejoin"]),
    (
        "cluster::controller",
        &["cluster::handle", "cluster::changes::topics"],
    ),
    ("cluster::generations", &["cluster::replicas::generations"]),
    (
        "cluster::group_settings",
        &["cluster::changes::group_settings"],
    ),
    ("cluster::grow", &["cluster::changes::add_partitions"]),
    ("cluster::heal", &["cluster::replicas::heal"]),
    ("cluster::keep", &["cluster::membership::keep"]),
    ("cluster::moves", &["cluster::moving::moves"]),
    ("cluster::preferred", &["cluster::moving::preferred"]),
    ("cluster::reconcile", &["cluster::replicas::reconcile"]),
    ("cluster::recover", &["cluster::forced_recovery::partition"]),
    ("cluster::retire", &["cluster::moving::retire"]),
    ("cluster::settings", &["cluster::changes::settings"]),
    ("cluster::slow_disk", &["cluster::leaders::slow_disk"]),
    (
        "cluster::start",
        &[
            "cluster::membership::start",
            "cluster::membership::introductions",
        ],
    ),
    ("cluster::takeover", &["cluster::leaders::takeover"]),
    (
        "cluster::vetting",
        &[
            "cluster::replicas::vetting",
            "cluster::replicas::acknowledged",
        ],
    ),
    ("group::load", &["coordinators::load"]),
    (
        "group::worker",
        &["consumer_groups::groups", "coordinators::worker"],
    ),
    ("group", &["consumer_groups", "coordinators"]),
    ("logging", &["node::logging"]),
    ("open_files", &["node::open_files"]),
    ("settings", &["config::live"]),
    ("transactions::ids", &["transactions::shard"]),
    ("transactions::marking", &["transactions::markers"]),
    ("transactions::reach", &["transactions::markers"]),
];

/// The modules that `logd` re-exports, by the crate whose name begins their log targets.
const CRATES: [(&str, &[&str]); 2] = [
    ("base", &["access", "config", "login", "metrics", "tls"]),
    ("replication", &["cluster", "partition", "peers", "raft"]),
];

/// A filter with today's names.
pub(super) fn of_today(filter: &str) -> String {
    let mut depth = 0_i32;
    // Commas inside brackets belong to a span's fields.
    let parts = filter.split(|c| {
        depth += i32::from(matches!(c, '[' | '{')) - i32::from(matches!(c, ']' | '}'));
        c == ',' && depth == 0
    });
    let parts: Vec<String> = parts
        .flat_map(renamed)
        .map(in_storage)
        .flat_map(in_all_crates)
        .collect();
    parts.join(",")
}

/// Repeats a directive for each crate that has a matching module. Targets match by prefix.
fn in_all_crates(directive: String) -> Vec<String> {
    let mut all = vec![directive.clone()];
    if let Some(rest) = directive.trim().strip_prefix("logd::") {
        let prefix = rest.split([':', '=', '[']).next().unwrap_or_default();
        for (name, modules) in CRATES {
            if modules.iter().any(|module| module.starts_with(prefix)) {
                all.push(format!("logd_{name}::{rest}"));
            }
        }
    }
    all
}

fn in_storage(directive: String) -> String {
    directive
        .replace("logd_storage::wal_reader", "logd_storage::wal::reader")
        .replace("logd_storage::new_files", "logd_storage::log::new_files")
}

fn renamed(directive: &str) -> Vec<String> {
    let bare = directive.trim();
    let moved = RENAMED.iter().find_map(|(old, now)| {
        let rest = bare.strip_prefix("logd::")?.strip_prefix(old)?;
        let ends = rest.is_empty() || rest.starts_with("::") || rest.starts_with(['=', '[']);
        ends.then_some((now, rest))
    });
    match moved {
        Some((now, rest)) => now.iter().map(|n| format!("logd::{n}{rest}")).collect(),
        None => vec![directive.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn old_names_mean_the_parts_of_today() {
        let said = "info,logd::group=debug,logd::cluster::back=trace,logd::groupies=warn";
        let now = "info,logd::consumer_groups=debug,logd::coordinators=debug,\
                   logd::cluster::membership::rejoin=trace,\
                   logd_replication::cluster::membership::rejoin=trace,logd::groupies=warn";
        assert_eq!(of_today(said), now);
        let inner = of_today("logd::group::lag[joins{a=1,b=2}]=debug,warn");
        let now = "logd::consumer_groups::lag[joins{a=1,b=2}]=debug,\
                   logd::coordinators::lag[joins{a=1,b=2}]=debug,warn";
        assert_eq!(inner, now);
        assert_eq!(
            of_today("logd_storage::wal_reader=off"),
            "logd_storage::wal::reader=off"
        );
    }

    #[test]
    fn filters_reach_the_modules_of_all_broker_crates() {
        assert_eq!(of_today("logd::raft"), "logd::raft,logd_replication::raft");
        assert_eq!(
            of_today("logd::tls::live=off"),
            "logd::tls::live=off,logd_base::tls::live=off"
        );
        assert_eq!(
            of_today("logd::=warn"),
            "logd::=warn,logd_base::=warn,logd_replication::=warn"
        );
    }

    #[test]
    fn whatever_was_a_filter_stays_as_it_is() {
        for filter in ["", "info", "info,openraft=off", "logd::api", "=/=", "[{,"] {
            assert_eq!(of_today(filter), filter);
        }
    }

    #[test]
    fn the_parts_of_today_are_there() {
        let broker = Path::new(env!("CARGO_MANIFEST_DIR"));
        for part in RENAMED.iter().flat_map(|(_, now)| *now) {
            let home = CRATES
                .iter()
                .find(|(_, modules)| modules.iter().any(|m| part.starts_with(m)));
            let sources = broker.join(home.map_or("", |(name, _)| name)).join("src");
            let path = sources.join(part.replace("::", "/"));
            let there = path.with_extension("rs").exists() || path.join("mod.rs").exists();
            assert!(there, "no file has the lines of {part}");
        }
    }
}
