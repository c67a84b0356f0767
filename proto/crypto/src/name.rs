//! Compares distinguished names as RFC 5280, section 7.1, does: whatever their string types, case and spacing.
//!
//! Unicode normalization is omitted, as in OpenSSL.

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::X509Name;

/// The relative names in their order, each with its sorted attribute types and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CanonicalName(Vec<Vec<(Vec<u8>, Vec<u8>)>>);

impl CanonicalName {
    pub fn of(name: &X509Name<'_>) -> Self {
        let relative_names = name.iter_rdn().map(|relative| {
            let attributes = relative.iter().map(|attribute| {
                let (kind, value) = (attribute.attr_type(), attribute.attr_value());
                (kind.as_bytes().to_vec(), canonical_value(value))
            });
            let mut attributes: Vec<_> = attributes.collect();
            attributes.sort_unstable();
            attributes
        });
        Self(relative_names.collect())
    }
}

fn canonical_value(value: &Any<'_>) -> Vec<u8> {
    let Some(text) = text(value) else {
        return value.data.to_vec();
    };
    let words: Vec<_> = text.split_whitespace().collect();
    words.join(" ").to_lowercase().into_bytes()
}

/// `None` if the value is no string, or not a valid one.
fn text(value: &Any<'_>) -> Option<String> {
    let bytes_per_character = match value.tag() {
        Tag::Utf8String => return String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::VisibleString | Tag::T61String => 1,
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return None,
    };
    let character = |bytes: &[u8]| {
        let code = bytes
            .iter()
            .fold(0_u32, |code, byte| code << 8 | u32::from(*byte));
        char::from_u32(code)
    };
    value
        .data
        .chunks(bytes_per_character)
        .map(character)
        .collect()
}
