//! Every rule in `docs/internals/rules.md` names a test or an assertion that exists.

use crate::sources::{all_sources, root};
use std::fs;

const MARKER: &str = "\n  Checked by ";

/// `Type::method` is an assertion, and any other name a test.
fn defines(source: &str, name: &str) -> bool {
    if let Some((owner, method)) = name.split_once("::") {
        let header = format!("\nimpl {owner} {{");
        let mut bodies = source
            .split(&header)
            .skip(1)
            .filter_map(|block| block.split("\n}").next());
        return bodies.any(|body| body.contains(&format!("fn {method}(")));
    }
    let signature = format!("fn {name}(");
    source.match_indices(&signature).any(|(at, _)| {
        let above = source[..at].rsplit('\n').skip(1).map(str::trim);
        let mut attributes = above.take_while(|line| line.starts_with("#["));
        attributes.any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
    })
}

fn violations(page: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut wrong = Vec::new();
    for item in page.split("\n- ").skip(1) {
        let rule = item.split("\n\n").next().unwrap_or_default();
        let checks = rule.split_once(MARKER).unwrap_or_default().1;
        let names: Vec<_> = checks.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            let start = rule.lines().next().unwrap_or_default();
            wrong.push(format!(
                "no line \"Checked by `NAME`\" ends the rule: {start}"
            ));
        }
        let missing = names.iter().filter(|name| !exists(name));
        wrong.extend(missing.map(|name| format!("no such test or assertion: {name}")));
    }
    wrong
}

#[test]
fn every_rule_names_a_test_or_an_assertion() {
    let page = fs::read_to_string(root().join("docs/internals/rules.md")).expect("the page");
    assert!(page.contains(MARKER), "the page has changed its format");
    let sources: Vec<_> = all_sources().map(|(_, text)| text).collect();
    let exists = |name: &str| {
        let function = name.rsplit("::").next().unwrap_or(name);
        let mut candidates = sources.iter().filter(|text| text.contains(function));
        candidates.any(|text| defines(text, name))
    };
    let wrong = violations(&page, exists);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_unchecked_rule_and_a_name_that_is_no_test_are_reported() {
    let source = "\nimpl Log {\n    fn check() {}\n}\nfn helper() {}\n#[test]\n#[should_panic]\nasync fn real() {}";
    let page = "# Rules\n\n- First `real`.\n- Second.\n  Checked by `real`, `Log::check`,\n  `helper` and `Log::real`.\n\n`prose`";
    assert_eq!(
        violations(page, |name| defines(source, name)),
        [
            "no line \"Checked by `NAME`\" ends the rule: First `real`.",
            "no such test or assertion: helper",
            "no such test or assertion: Log::real"
        ]
    );
}
