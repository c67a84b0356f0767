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

/// A module's name below `logd::` in filters, and a target that its lines have.
#[rustfmt::skip]
const TARGETS: &[(&str, &str)] = &[
    ("access", "logd_base::access"),
    ("api", "logd_kafka::api"),
    ("authorizer", "logd_network::authorizer"),
    ("cluster", "logd_cluster"),
    ("cluster::balance::balancer", "logd_cluster::controller"),
    ("cluster::changes", "logd_cluster::admin"),
    ("cluster::handle", "logd_cluster::metadata_client"),
    ("cluster::leaders::slow_disk", "logd_cluster::leaders::disk_monitor"),
    ("cluster::leaders::stalled_disk", "logd_cluster::leaders::disk_monitor"),
    ("cluster::leaders::takeover", "logd_cluster::leaders::election"),
    ("cluster::membership::certificates", "logd_cluster::controller"),
    ("cluster::membership::introductions", "logd_cluster::membership::discovery"),
    ("cluster::membership::keep", "logd_cluster::controller"),
    ("cluster::membership::keep", "logd_cluster::leaders::preferred"),
    ("cluster::membership::keep", "logd_cluster::leaders::transfer"),
    ("cluster::membership::keep", "logd_cluster::membership::lifecycle"),
    ("cluster::membership::start", "logd_cluster::controller"),
    ("cluster::membership::start", "logd_cluster::membership::registration"),
    ("cluster::membership::start", "logd_cluster::start"),
    ("cluster::moving", "logd_cluster::reassignment"),
    ("cluster::moving::preferred", "logd_cluster::leaders::preferred"),
    ("cluster::moving::preferred", "logd_cluster::leaders::transfer"),
    ("cluster::moving::retire", "logd_cluster::admin::brokers"),
    ("cluster::moving::retire", "logd_cluster::controller"),
    ("cluster::replicas::vetting", "logd_cluster::replicas::stale_disk"),
    ("config", "logd_base::config"),
    ("config::live::now", "logd_base::config::live::snapshot"),
    ("console", "logd_console::broker"),
    ("consumer_groups", "logd_groups"),
    ("coordinators", "logd_coordinator"),
    ("http", "logd_network::http"),
    ("login", "logd_base::login"),
    ("metrics", "logd_base::metrics"),
    ("node::again", "logd::node::restart"),
    ("node::console", "logd_console::service"),
    ("node::duties", "logd::node::background"),
    ("node::service", "logd::node::systemd"),
    ("node::start", "logd::node::join"),
    ("node::start", "logd::node::kafka"),
    ("node::start", "logd::node::ports"),
    ("objects", "logd_s3::objects"),
    ("partition", "logd_replication::partition"),
    ("peers", "logd_replication::peers"),
    ("raft", "logd_replication::raft"),
    ("s3", "logd_s3::server"),
    ("server", "logd_kafka::server"),
    ("server::close_log", "logd_network::close_log"),
    ("server::listener", "logd_network::listener"),
    ("tls", "logd_base::tls"),
    ("transactions", "logd_transactions"),
    ("tree", "logd_zookeeper::tree"),
    ("zookeeper", "logd_zookeeper::server"),
];

/// A filter with today's names.
pub(super) fn of_today(filter: &str) -> String {
    let mut depth = 0_i32;
    // Commas inside brackets belong to a span's fields.
    let parts = filter.split(|c| {
        depth += i32::from(matches!(c, '[' | '{')) - i32::from(matches!(c, ']' | '}'));
        c == ',' && depth == 0
    });
    let directives: Vec<String> = parts.flat_map(renamed).map(in_storage).collect();
    // Of two directives for one target the later counts, so the more specific one must come later.
    let mut general_first: Vec<_> = directives.iter().map(|d| split_target(d)).collect();
    general_first.sort_by_key(|(target, _)| target.len());
    let mut all: Vec<String> = general_first.into_iter().flat_map(in_all_crates).collect();
    all.extend(directives);
    all.join(",")
}

fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

/// Repeats a directive for the targets of the modules that it matches. Targets match by prefix.
fn in_all_crates((prefix, rest): (&str, &str)) -> Vec<String> {
    let repeated = TARGETS.iter().filter_map(|(module, target)| {
        // A module was also known by the name of the crate that it was released in.
        let released_crate = match target.split("::").next()? {
            "logd_cluster" => "logd_replication",
            unchanged => unchanged,
        };
        let whole_crate = prefix.starts_with("logd_") && released_crate.starts_with(prefix);
        let whole_crate = whole_crate.then_some((released_crate, ""));
        let (in_crate, name) = prefix.split_once("::").or(whole_crate)?;
        if in_crate != "logd" && in_crate != released_crate {
            return None;
        }
        let inner = match module.starts_with(name) {
            true => "",
            false => name.strip_prefix(module).filter(|i| i.starts_with(':'))?,
        };
        Some(format!("{target}{inner}"))
    });
    let all: Vec<String> = repeated.collect();
    // A redundant inner target would override other directives, because the longest match wins.
    let is_covered = |target: &String| {
        target.starts_with(prefix) || all.iter().any(|t| t != target && target.starts_with(t))
    };
    let needed = all.iter().filter(|target| !is_covered(target));
    needed.map(|target| format!("{target}{rest}")).collect()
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
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn enables(filter: &str, target: &str) -> bool {
        let targets: Targets = of_today(filter).parse().unwrap();
        targets.would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn old_names_mean_the_parts_of_today() {
        let filter = "info,logd::group=debug,logd::cluster::back=trace";
        for target in [
            "logd_groups::lag",
            "logd_coordinator::worker",
            "logd_cluster::membership::rejoin",
        ] {
            assert!(enables(filter, target), "{target}");
        }
        let inner = of_today("logd::group::lag[joins{a=1,b=2}]=debug,warn");
        let now = "logd_coordinator::lag[joins{a=1,b=2}]=debug,\
                   logd_groups::lag[joins{a=1,b=2}]=debug,\
                   logd::consumer_groups::lag[joins{a=1,b=2}]=debug,\
                   logd::coordinators::lag[joins{a=1,b=2}]=debug,warn";
        assert_eq!(inner, now);
        assert_eq!(
            of_today("logd_storage::wal_reader=off"),
            "logd_storage::wal::reader=off"
        );
    }

    #[test]
    fn filters_reach_the_modules_of_all_broker_crates() {
        for (module, target) in [
            ("raft", "logd_replication::raft::group"),
            ("tls::live", "logd_base::tls::live"),
            ("api::produce", "logd_kafka::api::produce"),
            ("server", "logd_kafka::server::connection"),
            ("server", "logd_network::close_log"),
            ("http", "logd_network::http::listener"),
            ("trans", "logd_transactions::shard"),
            ("zookeeper::relay", "logd_zookeeper::server::relay"),
            ("tree", "logd_zookeeper::tree::shard"),
            ("s3::site", "logd_s3::server::site"),
            ("objects", "logd_s3::objects::collector"),
            ("node", "logd_console::service"),
            ("node::duties", "logd::node::background"),
        ] {
            assert!(enables(&format!("logd::{module}"), target), "{target}");
            assert!(enables("logd::=debug", target), "{target}");
            assert!(!enables("logd::peers=debug", target), "{target}");
        }
    }

    #[test]
    fn a_module_that_moved_within_its_crate_keeps_all_its_names() {
        let target = "logd_cluster::leaders::election";
        for filter in [
            "logd::cluster::takeover",
            "logd::cluster::leaders::takeover",
            "logd_replication::cluster::leaders::takeover",
            "logd_replication::cluster",
            "logd_replication",
        ] {
            assert!(enables(filter, target), "{filter}");
        }
        assert!(enables("logd::cluster=off,logd::cluster::leaders", target));
    }

    #[test]
    fn the_more_specific_directive_wins_in_either_order() {
        let target = "logd_network::listener";
        for specific in ["logd::server::listener", target] {
            assert!(enables(
                &format!("{specific}=debug,logd::server=off"),
                target
            ));
            assert!(enables(
                &format!("logd::server=off,{specific}=debug"),
                target
            ));
        }
    }

    #[test]
    fn whatever_was_a_filter_stays_as_it_is() {
        for filter in [
            "",
            "info",
            "info,openraft=off",
            "logd::groupies",
            "=/=",
            "[{,",
        ] {
            assert_eq!(of_today(filter), filter);
        }
    }

    #[test]
    fn the_parts_of_today_are_there() {
        let broker = Path::new(env!("CARGO_MANIFEST_DIR"));
        let exists = |target: &str| {
            let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
            let folder = broker.join(name.strip_prefix("logd_").unwrap_or_default());
            let path = folder.join("src").join(module.replace("::", "/"));
            path.with_extension("rs").exists() || path.join("mod.rs").exists()
        };
        let renamed = RENAMED.iter().flat_map(|(_, now)| *now);
        for module in renamed.map(|module| format!("logd::{module}")) {
            let moved = in_all_crates((&module, ""));
            assert!(moved.iter().chain([&module]).any(|t| exists(t)), "{module}");
        }
        for (_, target) in TARGETS {
            assert!(exists(target), "{target}");
        }
    }
}
