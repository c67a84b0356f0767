//! Schemas and records for the tests.

use logd_schemas::{
    AvroJson, Decoder, Encoder, Format, ParsedSchema, Reference, Rejection, Schema,
};

/// The prefix of schema 7.
pub const PREFIX: &[u8] = &[0, 0, 0, 0, 7];

/// Schema 7 of a registry.
pub fn schema(format: Format, text: &str, references: &[(&str, &str)]) -> Schema {
    let references = references.iter().map(|(name, text)| Reference {
        name: (*name).to_owned(),
        text: (*text).to_owned(),
    });
    Schema {
        format,
        text: text.to_owned(),
        references: references.collect(),
        id: Some(7),
        file: None,
    }
}

pub fn avro(text: &str) -> Codec {
    Codec::new(&schema(Format::Avro, text, &[]), None)
}

pub fn protobuf(declarations: &str) -> Codec {
    let text = format!("syntax = 'proto3'; {declarations}");
    Codec::new(&schema(Format::Protobuf, &text, &[]), None)
}

/// Why the schema cannot be used.
pub fn rejection(schema: &Schema) -> String {
    Encoder::new(schema, None).err().unwrap().to_string()
}

/// Converts the data after [`PREFIX`].
pub struct Codec {
    decoder: Decoder,
    encoder: Encoder,
}

impl Codec {
    pub fn new(schema: &Schema, message: Option<&str>) -> Codec {
        Codec {
            decoder: Decoder::new(schema, None).unwrap(),
            encoder: Encoder::new(schema, message).unwrap(),
        }
    }

    pub fn decode(&self, data: &[u8]) -> Result<String, String> {
        let decoded = self.decoder.decode(&[PREFIX, data].concat())?;
        Ok(String::from_utf8(decoded.json).unwrap())
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        self.encode_as(json, Some(AvroJson::Logctl))
            .map_err(|rejection| rejection.reason)
    }

    pub fn encode_as(&self, json: &str, form: Option<AvroJson>) -> Result<Vec<u8>, Rejection> {
        let bytes = self.encoder.encode_as(json.as_bytes(), form)?;
        Ok(bytes.strip_prefix(PREFIX).unwrap().to_vec())
    }

    /// What comes back for `json`.
    #[track_caller]
    pub fn round_trip(&self, json: &str) -> String {
        self.decode(&self.encode(json).unwrap()).unwrap()
    }
}

#[track_caller]
pub fn assert_fails<T>(result: Result<T, String>, expected: &str) {
    let reason = result.err().expect("a failure");
    assert!(reason.contains(expected), "{reason}");
}

pub fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// A length-delimited Protobuf field.
pub fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [
        &[number << 3 | 2],
        &varint(content.len() as u64)[..],
        content,
    ]
    .concat()
}

/// Parses a schema, and checks that each of its other forms is the same schema.
#[track_caller]
pub fn parsed(schema: &Schema) -> ParsedSchema {
    let parse = |text: &str| {
        let other = Schema {
            text: text.to_owned(),
            ..schema.clone()
        };
        ParsedSchema::parse(&other)
            .unwrap_or_else(|error| panic!("{error}\n{text:.3000}\n{:.3000}", schema.text))
    };
    let parsed = parse(&schema.text);
    // As in Java, an Avro record cannot read itself if a field's alias names another field.
    let own_reasons = parsed.incompatibilities(&parsed);
    assert!(
        own_reasons
            .first()
            .is_none_or(|reason| reason.contains("aliases match several")),
        "{own_reasons:?}"
    );
    let forms = [parsed.text().to_owned(), parsed.normalized().to_owned()];
    for form in forms.into_iter().chain(parsed.serialized()) {
        let again = parse(&form);
        assert_eq!(again.normalized(), parsed.normalized());
        assert_eq!(again.incompatibilities(&parsed), own_reasons, "{form}");
    }
    parsed
}

/// Why a registry refuses the schema.
#[track_caller]
pub fn invalidity(schema: &Schema) -> String {
    ParsedSchema::parse(schema)
        .err()
        .unwrap_or_else(|| panic!("{:.300} is accepted", schema.text))
        .to_string()
}
