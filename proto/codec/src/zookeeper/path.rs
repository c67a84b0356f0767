//! The rules for node paths.

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPath {
    #[error("a path must start with /")]
    NotAbsolute,
    #[error("a path must not end with / or contain //")]
    EmptyName,
    #[error("a path must not contain the names . and ..")]
    RelativeName,
    #[error("a path must not contain the character U+{:04X}", u32::from(*.0))]
    Character(char),
}

/// # Errors
/// If ZooKeeper would not create a node at `path`.
pub fn validate_path(path: &str) -> Result<(), InvalidPath> {
    let names = path.strip_prefix('/').ok_or(InvalidPath::NotAbsolute)?;
    if names.is_empty() {
        return Ok(());
    }
    // ZooKeeper checks UTF-16 units, so its ban on surrogates excludes everything above U+FFFF.
    let is_banned = |c: &char| matches!(c, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    if let Some(banned) = names.chars().find(is_banned) {
        return Err(InvalidPath::Character(banned));
    }
    names.split('/').try_for_each(|name| match name {
        "" => Err(InvalidPath::EmptyName),
        "." | ".." => Err(InvalidPath::RelativeName),
        _ => Ok(()),
    })
}

/// The parent's path and the node's name. `None` for the root, and for text without a slash.
pub fn split_path(path: &str) -> Option<(&str, &str)> {
    match path.rsplit_once('/')? {
        ("", "") => None,
        ("", name) => Some(("/", name)),
        split => Some(split),
    }
}
