//! The manual's lists are the program's own: settings, metrics, findings and alerts.
//!
//! `LOGD_WRITE_DOCS=1 cargo test -p logd --test docs` writes the generated pages anew.

#![allow(clippy::expect_used, reason = "a test says what it expects")]

use logd::config::live::{Applies, SETTINGS};
use logd::config::start::{RawConfig, texts};
use logd::config::topic as topic_config;
use logd::metrics;
use logd_proto::health::FindingKind;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

fn root() -> PathBuf {
    let broker = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    broker.parent().expect("the workspace").to_owned()
}

/// Between this line and the end stands what the program says.
const GENERATED: &str =
    "<!-- From here on written by `LOGD_WRITE_DOCS=1 cargo test -p logd --test docs`. -->\n";

fn is_current(page: &str, generated: &str) {
    let path = root().join("docs").join(page);
    let text = fs::read_to_string(&path).expect("the page");
    let (head, rest) = text
        .split_once(GENERATED)
        .expect("the line that divides it");
    if std::env::var_os("LOGD_WRITE_DOCS").is_some() {
        fs::write(&path, format!("{head}{GENERATED}{generated}"))
            .expect("a page that can be written");
    } else {
        assert!(
            rest == generated,
            "docs/{page} is not what the program says: LOGD_WRITE_DOCS=1 cargo test -p logd --test docs writes it anew"
        );
    }
}

/// As a table's cell shows it: a bar would end the cell, and angle brackets would be a tag.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;")
}

#[test]
fn every_setting_is_in_the_manual() {
    let defaults = texts(&RawConfig::default());
    let mut page = String::from("\n## Broker settings\n");
    let mut section = "";
    for setting in SETTINGS {
        let (of, key) = setting.key.split_once('.').expect("section.key");
        if of != section {
            section = of;
            let head =
                "| key | default | update mode | Kafka name | description |\n|---|---|---|---|---|";
            writeln!(page, "\n### `[{section}]`\n\n{head}").expect("text");
        }
        let default = defaults.get(setting.key).map_or("", String::as_str);
        let default = if default.is_empty() {
            ""
        } else {
            &format!("`{default}`")
        };
        let applies = match setting.applies {
            Applies::AtOnce => "dynamic",
            Applies::AtRestart => "restart",
        };
        let (name, meaning) = (setting.name, cell(setting.meaning));
        writeln!(
            page,
            "| `{key}` | {default} | {applies} | `{name}` | {meaning} |"
        )
        .expect("text");
    }
    page.push_str(
        "\n## Topic settings\n\n| name | default | valid values | description |\n|---|---|---|---|\n",
    );
    for (name, default, takes, meaning) in topic_config::documentation() {
        let default = if default.is_empty() {
            ""
        } else {
            &format!("`{default}`")
        };
        let (takes, meaning) = (cell(&takes), cell(meaning));
        writeln!(page, "| `{name}` | {default} | {takes} | {meaning} |").expect("text");
    }
    is_current("configuration.md", &page);
}

#[test]
fn every_metric_is_in_the_manual() {
    let mut page = String::from("\n| metric | type | labels | description |\n|---|---|---|---|\n");
    for metric in metrics::TABLE {
        let kind = format!("{:?}", metric.kind).to_lowercase();
        let (labels, help) = (metric.labels.join(", "), cell(metric.help));
        writeln!(page, "| `{}` | {kind} | {labels} | {help} |", metric.name).expect("text");
    }
    is_current("metrics.md", &page);
}

#[test]
fn every_kind_of_finding_is_in_the_manual() {
    let rules = fs::read_to_string(root().join("grafana/alerts.yaml")).expect("the alerts");
    let mut page =
        String::from("\n| kind | severity | check | alert | meaning |\n|---|---|---|---|---|\n");
    for kind in FindingKind::ALL.iter().map(|kind| kind.info()) {
        let (name, manual, check, meaning) = (kind.name, kind.manual, kind.check, kind.meaning);
        let (severity, alert) = (kind.severity.name(), kind.alert.unwrap_or_default());
        let exists = kind.alert.is_none() || rules.contains(&format!("- alert: {alert}\n"));
        assert!(exists, "{name} names the unknown alert {alert}");
        writeln!(
            page,
            "| [`{name}`]({manual}) | {severity} | {check} | {alert} | {meaning} |"
        )
        .expect("text");
    }
    is_current("health.md", &page);
}

#[test]
fn every_alert_has_a_section_and_links_there() {
    let rules = fs::read_to_string(root().join("grafana/alerts.yaml")).expect("the alerts");
    let page = fs::read_to_string(root().join("docs/alerts.md")).expect("the page");
    let after = |text: &str, what: &str| -> BTreeSet<String> {
        let named = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix(what));
        named.map(|name| name.trim().to_owned()).collect()
    };
    let alerts = after(&rules, "- alert:");
    assert!(!alerts.is_empty());
    assert_eq!(
        alerts,
        after(&page, "## "),
        "alerts, and sections of docs/alerts.md"
    );
    for alert in alerts {
        let anchor = alert.to_lowercase();
        let link = format!("docs/alerts.md#{anchor}");
        assert!(
            rules.contains(&link),
            "{alert} has no annotation with {link}"
        );
        let row = format!("\n| [{alert}](#{anchor}) |");
        assert!(page.contains(&row), "the page's table lacks {alert}");
    }
}
