//! The import graph of a crate's files. An import is followed through re-exports to the file that defines the item.
//!
//! This scans text that rustfmt has formatted; it is no parser. Inline tests and re-exports do not count as imports.

use std::collections::{BTreeMap, BTreeSet};

/// A file by its module's path: `cluster::handle`.
pub type Module = String;

/// Stands for any path into another crate.
const OTHER_CRATE: &str = "another crate";

pub struct Imports(pub BTreeMap<Module, BTreeSet<Module>>);

/// One path of a `use`, or one that stands in the code.
struct Path {
    segments: Vec<String>,
    /// The name under which it is re-exported, if it is.
    reexported: Option<String>,
}

impl Imports {
    /// Of files by their modules' paths, and their texts.
    pub fn of(files: &BTreeMap<Module, String>) -> Self {
        let paths: BTreeMap<&Module, Vec<Path>> =
            files.iter().map(|(m, text)| (m, paths(text))).collect();
        let mut reexported: BTreeMap<(Module, String), Vec<String>> = BTreeMap::new();
        for (module, paths) in &paths {
            for path in paths {
                if let Some(name) = &path.reexported {
                    let whole = absolute(files, module, &path.segments);
                    reexported.insert(((*module).clone(), name.clone()), whole);
                }
            }
        }
        let imported = |module: &Module, paths: &[Path]| -> BTreeSet<Module> {
            let own = paths.iter().filter(|p| p.reexported.is_none());
            own.filter_map(|p| file_of(files, &reexported, absolute(files, module, &p.segments)))
                .filter(|imported| imported != module)
                .collect()
        };
        let all = paths.iter();
        Self(all.map(|(m, p)| ((*m).clone(), imported(m, p))).collect())
    }

    /// Sets of files that import each other, the largest first.
    pub fn cycles(&self) -> Vec<BTreeSet<Module>> {
        let reached: BTreeMap<&Module, BTreeSet<&Module>> =
            self.0.keys().map(|m| (m, self.reached_from(m))).collect();
        let mut cycles = BTreeSet::new();
        for (module, there) in &reached {
            let back = there.iter().filter(|m| reached[**m].contains(module));
            let cycle: BTreeSet<Module> = back.map(|m| (*m).clone()).collect();
            if cycle.len() > 1 {
                cycles.insert(cycle);
            }
        }
        let mut cycles: Vec<_> = cycles.into_iter().collect();
        cycles.sort_by_key(|c| std::cmp::Reverse(c.len()));
        cycles
    }

    fn reached_from<'a>(&'a self, module: &'a Module) -> BTreeSet<&'a Module> {
        let (mut reached, mut next) = (BTreeSet::new(), vec![module]);
        while let Some(module) = next.pop() {
            let imported = self.0.get(module).into_iter().flatten();
            next.extend(imported.filter(|m| reached.insert(*m)));
        }
        reached
    }
}

fn file_of(
    files: &BTreeMap<Module, String>,
    reexported: &BTreeMap<(Module, String), Vec<String>>,
    mut path: Vec<String>,
) -> Option<Module> {
    // The longest chain of re-exports that is followed.
    for _ in 0..8 {
        if path.first().is_some_and(|first| first == OTHER_CRATE) {
            return None;
        }
        let lengths = (0..=path.len()).rev();
        let length = lengths
            .into_iter()
            .find(|n| files.contains_key(&path[..*n].join("::")))?;
        let module = path[..length].join("::");
        let name = path.get(length).cloned().unwrap_or_default();
        match reexported.get(&(module.clone(), name)) {
            Some(from) => path = [&from[..], &path[length + 1..]].concat(),
            None => return Some(module),
        }
    }
    None
}

/// A path from the crate's root.
fn absolute(files: &BTreeMap<Module, String>, module: &Module, path: &[String]) -> Vec<String> {
    let mut base: Vec<String> = module
        .split("::")
        .filter(|s| !s.is_empty())
        .map(str::to_owned)
        .collect();
    let mut rest = path;
    match rest.first().map(String::as_str) {
        Some("crate" | "logd") => return rest[1..].to_vec(),
        Some("self") => rest = &rest[1..],
        Some("super") => {
            while let Some(("super", after)) = rest.split_first().map(|(f, r)| (f.as_str(), r)) {
                base.pop();
                rest = after;
            }
        }
        // A module of one's own, or another crate.
        _ => {
            let child = [&base[..], &path[..1]].concat().join("::");
            if !files.contains_key(&child) {
                return vec![OTHER_CRATE.to_owned()];
            }
        }
    }
    [&base[..], rest].concat()
}

fn paths(text: &str) -> Vec<Path> {
    let code = without_comments_and_tests(text);
    let mut found = Vec::new();
    let mut rest = code.as_str();
    // Statements first, so that what is left are paths in the code.
    let mut others = String::new();
    while let Some(at) = find_use(rest) {
        others.push_str(&rest[..at]);
        let end = rest[at..].find(';').map_or(rest.len(), |e| at + e + 1);
        let statement = &rest[at..end];
        let (before, tree) = statement.split_once("use ").unwrap_or(("", statement));
        let is_public = before.trim_start().starts_with("pub");
        for path in expanded(tree.trim_end_matches(';')) {
            let (path, name) = path.split_once(" as ").unwrap_or((&path, ""));
            let segments: Vec<String> = path.split("::").map(|s| s.trim().to_owned()).collect();
            let name = Some(name.trim()).filter(|n| !n.is_empty());
            let name = name.or(segments.last().map(String::as_str));
            let reexported = name.filter(|_| is_public).map(str::to_owned);
            found.push(Path {
                segments,
                reexported,
            });
        }
        rest = &rest[end..];
    }
    others.push_str(rest);
    for start in ["crate::", "super::"] {
        for (at, _) in others.match_indices(start) {
            // `pub(in crate::..)` says who may use an item, and needs nobody.
            if others[..at].ends_with("in ") || others[..at].ends_with("::") {
                continue;
            }
            let end = others[at..].find(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':'));
            let path = &others[at..end.map_or(others.len(), |e| at + e)];
            let segments = path.split("::").map(str::to_owned);
            found.push(Path {
                segments: segments.filter(|s| !s.is_empty()).collect(),
                reexported: None,
            });
        }
    }
    found
}

/// Where the next `use` statement begins, with what is before it on its line.
fn find_use(text: &str) -> Option<usize> {
    let mut from = 0;
    for line in text.split_inclusive('\n') {
        let bare = line.trim_start();
        let after_pub = match bare.strip_prefix("pub") {
            Some(rest) if rest.starts_with('(') => rest.split_once(") ").map_or("", |(_, r)| r),
            Some(rest) => rest.trim_start(),
            None => bare,
        };
        if after_pub.starts_with("use ") {
            return Some(from);
        }
        from += line.len();
    }
    None
}

/// `a::{b, c::{d, e}}` as `a::b`, `a::c::d` and `a::c::e`.
fn expanded(tree: &str) -> Vec<String> {
    let Some((before, rest)) = tree.split_once('{') else {
        return vec![tree.trim().to_owned()];
    };
    let inside = rest.rsplit_once('}').map_or(rest, |(inside, _)| inside);
    let (mut parts, mut depth) = (vec![String::new()], 0);
    for c in inside.chars() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match parts.last_mut() {
            Some(part) if c != ',' || depth > 0 => part.push(c),
            _ => parts.push(String::new()),
        }
    }
    let parts = parts.iter().filter(|p| !p.trim().is_empty());
    let paths = parts.flat_map(|part| expanded(part));
    paths
        .map(|path| format!("{}{path}", before.trim()))
        .collect()
}

/// Tests stand at the end of a file, or in one of their own that is named in the middle.
fn without_comments_and_tests(text: &str) -> String {
    let code = text.lines().filter(|l| !l.trim_start().starts_with("//"));
    let mut lines = code.peekable();
    let mut kept = String::new();
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]" {
            while lines.next_if(|l| l.starts_with("#[")).is_some() {}
            if lines.next().is_none_or(|l| !l.ends_with(';')) {
                break;
            }
            continue;
        }
        kept.extend([line, "\n"]);
    }
    kept
}
