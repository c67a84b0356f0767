//! A certificate's subject as Java's `X500Principal.getName()` writes it (RFC 2253): `CN=ann,O=Shop`. Kafka's ACLs and
//! mapping rules are written for this form.
//!
//! The reference is Java 25. Java 17 decodes every string type as UTF-8, which garbles BMPString and Latin-1 text.

use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

const UTF8_STRING: u8 = 12;
const PRINTABLE_STRING: u8 = 19;
const T61_STRING: u8 = 20;
const IA5_STRING: u8 = 22;
const GENERAL_STRING: u8 = 27;
const BMP_STRING: u8 = 30;

/// Characters that are escaped at any position of a value.
const SPECIAL: &str = ",=+<>#;\"\\";

/// Attributes that have a name in this form; others are shown by number.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The distinguished name of a certificate's owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// Kafka's spelling.
    pub name: String,
}

/// The subject of a DER certificate; `None` if the certificate cannot be parsed.
pub fn subject(certificate: &[u8]) -> Option<Subject> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(Subject {
        name: format_name(certificate.subject()),
    })
}

fn format_name(name: &X509Name<'_>) -> String {
    let rdns = name
        .iter()
        .map(|rdn| rdn.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut rdns: Vec<String> = rdns.collect();
    rdns.reverse();
    rdns.join(",")
}

fn keyword(oid: &str) -> Option<&'static str> {
    let found = NAMED.iter().find(|(known, _)| *known == oid);
    found.map(|(_, keyword)| *keyword)
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (oid, value) = (attribute.attr_type(), attribute.attr_value());
    let oid = dotted(oid).unwrap_or_else(|| oid.to_id_string());
    let header = &value.header;
    let tag = (header.class() as u8) << 6
        | u8::from(header.is_constructed()) << 5
        | header.tag().0.min(31) as u8;
    match (keyword(&oid), decode(tag, value.data)) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escape(&text)),
        (keyword, _) => hex_attribute(keyword.unwrap_or(&oid), tag, value.data),
    }
}

/// An OID in dotted decimal. `Oid::to_id_string` misreads OIDs from 2.40 on, and the 128-bit arcs of UUIDs.
fn dotted(oid: &Oid<'_>) -> Option<String> {
    let arcs = oid.as_bytes().split_inclusive(|byte| byte & 0x80 == 0);
    let mut arcs = arcs.map(|bytes| {
        bytes.iter().try_fold(0_u128, |arc, byte| {
            Some(arc.checked_mul(128)? | u128::from(byte & 0x7f))
        })
    });
    let first_two = arcs.next()??;
    let first = (first_two / 40).min(2);
    let root = format!("{first}.{}", first_two - 40 * first);
    arcs.try_fold(root, |text, arc| Some(format!("{text}.{}", arc?)))
}

/// The text of a value; `None` for the types that Java writes in hexadecimal.
fn decode(tag: u8, data: &[u8]) -> Option<String> {
    match tag {
        UTF8_STRING => Some(String::from_utf8_lossy(data).into_owned()),
        PRINTABLE_STRING | T61_STRING | IA5_STRING | GENERAL_STRING => {
            Some(data.iter().copied().map(char::from).collect())
        }
        BMP_STRING => {
            let units = data
                .chunks(2)
                .map(|pair| pair.try_into().map_or(0xfffd, u16::from_be_bytes));
            Some(String::from_utf16_lossy(&units.collect::<Vec<_>>()))
        }
        _ => None,
    }
}

fn escape(value: &str) -> String {
    const PADDING: [char; 2] = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(PADDING).len();
    let unpadded = start..value.trim_end_matches(PADDING).len();
    let mut text = String::with_capacity(value.len());
    for (at, c) in value.char_indices() {
        match c {
            '\0' => text.push_str("\\00"),
            c if SPECIAL.contains(c) || !unpadded.contains(&at) => text.extend(['\\', c]),
            c => text.push(c),
        }
    }
    text
}

fn hex_attribute(name: &str, tag: u8, data: &[u8]) -> String {
    format!(
        "{name}=#{tag:02x}{}{}",
        length(data.len()),
        hex::encode(data)
    )
}

/// A length as DER has it, in hexadecimal.
fn length(bytes: usize) -> String {
    match bytes {
        0..0x80 => format!("{bytes:02x}"),
        0x80..0x100 => format!("81{bytes:02x}"),
        _ => format!("82{bytes:04x}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    fn subject_of(parts: &[(DnType, &str)]) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        for (kind, value) in parts {
            params.distinguished_name.push(kind.clone(), *value);
        }
        let key = KeyPair::generate().unwrap();
        subject(params.self_signed(&key).unwrap().der())
            .unwrap()
            .name
    }

    /// The expected texts are what Java's `X500Principal.getName()` says.
    #[test]
    fn subjects_read_as_java_writes_them() {
        let parts = [
            (DnType::CountryName, "DE"),
            (DnType::OrganizationName, "Shop"),
            (DnType::CommonName, "Jörg"),
        ];
        assert_eq!(subject_of(&parts), "CN=Jörg,O=Shop,C=DE");
        let odd = [(DnType::CommonName, " a=b#c,d+e;f<g>h\\ ")];
        assert_eq!(subject_of(&odd), r"CN=\ a\=b\#c\,d\+e\;f\<g\>h\\\ ");
        let title = DnType::CustomDnType(vec![2, 5, 4, 12]);
        assert_eq!(subject_of(&[(title, "title")]), "2.5.4.12=#0c057469746c65");
        assert_eq!(subject(b"no certificate"), None);
    }

    fn formatted(hex: &str) -> String {
        let der = hex::decode(hex).unwrap();
        format_name(&X509Name::from_der(&der).unwrap().1)
    }

    #[test]
    fn every_string_type_attribute_and_escape_equals_javas() {
        let rows = include_str!("../../testdata/principals.tsv").lines();
        let rows: Vec<_> = rows
            .filter_map(|row| row.strip_prefix("subject\t")?.split_once('\t'))
            .collect();
        assert!(!rows.is_empty());
        for (der, java) in rows {
            let java: String = serde_json::from_str(java).unwrap();
            assert_eq!(formatted(der), java, "{der}");
        }
    }
}
