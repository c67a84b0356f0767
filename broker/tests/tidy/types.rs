//! Keeps the broker's types small, and each in one folder.

use crate::imports::{Imports, Module};
use crate::sources::{crate_modules, crate_roots, is_test, root};
use std::collections::BTreeMap;

/// Functions in inherent `impl` blocks, except those for tests.
const METHODS_MAX: usize = 50;

/// The identifier after `keyword`, if the line declares such an item.
fn declared<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    let is_modifier =
        |w: &&str| w.starts_with("pub") || w.ends_with(')') || ["async", "const"].contains(w);
    let mut words = line.split(' ').skip_while(is_modifier);
    words.next().filter(|word| *word == keyword)?;
    words.next()?.split(['<', '(', ';']).next()
}

/// The type of an inherent `impl`, from the text between `impl` and `{`.
fn implemented_type(header: &str) -> Option<String> {
    let (mut header, mut depth) = (header.replace("->", ""), 0);
    header.retain(|c| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        depth == 0 && c != '>'
    });
    let words: Vec<_> = header
        .split_whitespace()
        .take_while(|w| *w != "where")
        .collect();
    let [path] = words[..] else { return None };
    path.rsplit("::").next().map(str::to_owned)
}

/// The type and the number of methods of each inherent `impl` at the top level of a file.
fn inherent_impls(text: &str) -> Vec<(String, usize)> {
    let impls = text.match_indices("\nimpl").filter_map(|(at, keyword)| {
        if text[..at].ends_with("#[cfg(test)]") {
            return None;
        }
        let (header, rest) = text[at + keyword.len()..].split_once('{')?;
        let body = rest.lines().take_while(|line| *line != "}");
        let (mut methods, mut is_for_tests) = (0, false);
        for line in body.filter_map(|line| line.strip_prefix("    ")) {
            is_for_tests |= line == "#[cfg(test)]" || line.starts_with("#[cfg(any(test,");
            if declared(line, "fn").is_some() && !std::mem::take(&mut is_for_tests) {
                methods += 1;
            }
        }
        Some((implemented_type(header)?, methods))
    });
    impls.collect()
}

/// `is_folder` tells whether a module's file is a `mod.rs`.
fn violations(files: &BTreeMap<Module, String>, is_folder: impl Fn(&str) -> bool) -> Vec<String> {
    let folder = |module: &str| match is_folder(module) {
        true => module.to_owned(),
        false => module.rsplit_once("::").unwrap_or_default().0.to_owned(),
    };
    let imports = Imports::of(files).0;
    let (mut wrong, mut totals) = (Vec::new(), BTreeMap::<_, usize>::new());
    for (module, text) in files.iter().filter(|(module, _)| !is_test(module)) {
        for (name, methods) in inherent_impls(text) {
            let defines = |line| declared(line, "struct").or(declared(line, "enum")) == Some(&name);
            // Names repeat, so the file itself and its imports come first. A macro's type counts as the file's own.
            let mut candidates = [module]
                .into_iter()
                .chain(&imports[module])
                .chain(files.keys());
            let owner = candidates
                .find(|m| files[*m].lines().any(defines))
                .unwrap_or(module);
            if folder(module) != folder(owner) && !module.starts_with(&format!("{owner}::")) {
                wrong.push(format!("{module} extends {owner}::{name}"));
            }
            *totals.entry(format!("{owner}::{name}")).or_default() += methods;
        }
    }
    totals.retain(|_, methods| *methods > METHODS_MAX);
    wrong.extend(
        totals
            .iter()
            .map(|(name, n)| format!("{name} has {n} methods")),
    );
    wrong
}

#[test]
fn no_type_is_too_large_or_extended_from_another_folder() {
    let mut wrong = Vec::new();
    for (dir, root_file) in crate_roots() {
        if dir.starts_with("broker") {
            let path = root().join(&dir);
            let is_folder = |m: &str| path.join(m.replace("::", "/")).join("mod.rs").exists();
            let found = violations(&crate_modules(&dir, root_file), is_folder);
            wrong.extend(found.iter().map(|what| format!("{dir}: {what}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn methods_are_counted_across_files_without_traits_tests_and_namesakes() {
    let methods = "    pub(in crate::a) async fn f() {}\n".repeat(17);
    let block = format!(
        "\nimpl<F: Fn() -> u8> Log<F> {{\n    #[cfg(test)]\n    fn t() {{}}\n{methods}}}\n"
    );
    let files = [
        (
            "a::log",
            format!("pub struct Log<F>(F);\nimpl Read for Log {{\n{methods}}}\n"),
        ),
        ("a::log::child", block.clone()),
        ("a::sibling", block.clone()),
        ("a::tests", block.clone()),
        ("b::foreign", format!("use crate::a::log::Log;{block}")),
        ("b::namesake", format!("struct Log;{block}")),
    ];
    let files = files.map(|(module, text)| (module.to_owned(), text)).into();
    assert_eq!(
        violations(&files, |_| false),
        [
            "b::foreign extends a::log::Log",
            "a::log::Log has 51 methods"
        ]
    );
}
