//! Finds and reads the workspace's Rust files.

use crate::imports::Module;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const SOURCE_DIRS: [&str; 5] = ["proto", "storage", "broker", "client", "benches"];

pub fn root() -> PathBuf {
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
        if path.is_dir() && !matches!(name, "target" | ".git" | "node_modules" | "generated") {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

pub fn sources(under: &str) -> Vec<(PathBuf, String)> {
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

pub fn all_sources() -> impl Iterator<Item = (PathBuf, String)> {
    SOURCE_DIRS.into_iter().flat_map(sources)
}

/// The files of one crate by module path. `root_file` is `lib` or `main`; binaries in `bin` are crates of their own.
pub fn crate_modules(dir: &str, root_file: &str) -> BTreeMap<Module, String> {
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
pub fn crate_roots() -> BTreeMap<String, &'static str> {
    let mut files = Vec::new();
    for dir in SOURCE_DIRS {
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

pub fn is_test(module: &str) -> bool {
    let mut segments = module.split("::");
    segments.any(|s| s == "tests" || s.ends_with("_tests") || s.starts_with("test_"))
}
