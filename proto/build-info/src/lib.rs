//! Embeds the source commit in a binary, for `--version`.
//!
//! This is a macro because a build script would recompile its package's library after every commit.
//! Call it only from binary targets.

use proc_macro::TokenStream;
use std::path::{Path, PathBuf};
use std::process::Command;

const HASH_DIGITS: usize = 12;

/// Expands to the abbreviated commit hash, a `&'static str`. Uncommitted changes are not reflected.
///
/// The sources are, in order: the variable `SOURCE_COMMIT` at build time, the `.cargo_vcs_info.json`
/// of a crate package, and the workspace's git checkout. Without any, the result is `unknown`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let workspace = package.join("..");
    let given = std::env::var("SOURCE_COMMIT")
        .ok()
        .filter(|c| !c.is_empty());
    let vcs_info = std::fs::read_to_string(package.join(".cargo_vcs_info.json"));
    let commit = given
        .or_else(|| packaged_commit(&vcs_info.ok()?))
        .or_else(|| git(&workspace, &["rev-parse", "HEAD"]));
    let commit = commit.as_deref().unwrap_or("unknown");
    let commit: String = commit.chars().take(HASH_DIGITS).collect();
    // The unused constants make Cargo rebuild the caller when one of these inputs changes.
    let mut inputs = String::from(r#"const _: Option<&str> = option_env!("SOURCE_COMMIT");"#);
    for file in head_files(&workspace).iter().filter_map(|f| f.to_str()) {
        inputs += &format!("const _: &[u8] = include_bytes!({file:?});");
    }
    let code = format!("{{ {inputs} {commit:?} }}");
    code.parse().expect("the generated block is valid Rust")
}

/// Reads `sha1` from the file that `cargo package` writes.
fn packaged_commit(vcs_info: &str) -> Option<String> {
    let (_, rest) = vcs_info.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

/// The files that change when HEAD moves. The reflog covers a branch whose ref is packed.
fn head_files(workspace: &Path) -> Vec<PathBuf> {
    let branch = git(workspace, &["symbolic-ref", "--quiet", "HEAD"]);
    let names = ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref());
    names
        .filter_map(|name| git(workspace, &["rev-parse", "--git-path", name]))
        .filter_map(|path| workspace.join(path).canonicalize().ok())
        .collect()
}

/// Runs git if `workspace` is the root of a checkout; an enclosing repository is another project's.
fn git(workspace: &Path, arguments: &[&str]) -> Option<String> {
    if !workspace.join(".git").exists() {
        return None;
    }
    let mut git = Command::new("git");
    let output = git.current_dir(workspace).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_package_records_its_commit() {
        let vcs_info =
            r#"{ "git": { "sha1": "7423c59", "dirty": true }, "path_in_vcs": "broker" }"#;
        assert_eq!(packaged_commit(vcs_info).as_deref(), Some("7423c59"));
        assert_eq!(packaged_commit(r#"{ "path_in_vcs": "" }"#), None);
    }

    #[test]
    fn the_commit_of_an_enclosing_repository_is_ignored() {
        let subdirectory = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert_eq!(git(subdirectory, &["rev-parse", "HEAD"]), None);
        assert!(head_files(subdirectory).is_empty());
    }
}
