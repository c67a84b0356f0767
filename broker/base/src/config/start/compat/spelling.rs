//! Finds the lines of a `server.properties` that Kafka ignores because of their names, and that would have an effect here.
//!
//! Kafka's names are exact. Applying such a line could delete records or open topics that Kafka kept, and ignoring it could
//! drop a protection that its author intends, so it is an error.

use super::properties::{JAAS_FILE, Property};
use super::translator::Translator;

/// Under these names, the translation keeps what only the images' variables can say.
const ONLY_VARIABLES: [&str; 3] = [JAAS_FILE, "client.users", "create.topics"];

/// A line of the file.
pub(super) struct Line {
    /// Its name, as written.
    pub written: String,
    pub property: Property,
    /// Whether an earlier line has given the same property another value.
    pub replaces: bool,
}

/// Call it after everything else is translated.
pub(super) fn refuse_inexact(t: &mut Translator<'_>, lines: &[Line]) {
    for line in lines {
        let property = &line.property;
        let is_effective = match t.properties.peek(&property.name) {
            Some(last) => {
                last.origin == property.origin && (line.replaces || !t.is_ignored(property))
            }
            None => property.is_unset() && line.replaces,
        };
        if !is_effective {
            continue;
        }
        let written = &line.written;
        let exact = t.properties.exact_names(&property.name);
        if ONLY_VARIABLES.contains(&property.name.as_str()) {
            t.refuse(property, "Kafka ignores it in this file: remove the line");
        } else if let Some(exact) = exact.iter().find(|exact| *exact != written) {
            let why = format!(
                "Kafka ignores the name {written}: remove the line, or write {exact} to apply it"
            );
            t.refuse(property, why);
        }
    }
}
