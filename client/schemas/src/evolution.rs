//! The checks of a registration, for a client that plans one or compares registries. Without the feature `formats`, they fail.

use crate::error::Error;
use crate::schema::Schema;

/// Fails if a registry would refuse the schema as a subject's first version.
#[cfg(feature = "formats")]
pub fn validate(schema: &Schema) -> Result<(), Error> {
    let parsed = crate::ParsedSchema::parse(schema)?;
    match schema.format {
        crate::Format::Protobuf => {
            crate::check_readable_by_java(parsed.text()).map_err(Error::invalid)
        }
        _ => Ok(()),
    }
}

/// Why `reader` cannot read all data of `writer`, once the registry has stored both. Empty if it can.
#[cfg(feature = "formats")]
pub fn incompatibilities(reader: &Schema, writer: &Schema) -> Result<Vec<String>, Error> {
    let as_stored = |schema: &Schema| {
        let parsed = crate::ParsedSchema::parse(schema)?;
        let reprinted = parsed.as_java_prints().map(|text| Schema {
            text,
            ..schema.clone()
        });
        let reprinted = reprinted.and_then(|schema| crate::ParsedSchema::parse(&schema).ok());
        Ok::<_, Error>(reprinted.unwrap_or(parsed))
    };
    Ok(as_stored(reader)?.incompatibilities(&as_stored(writer)?))
}

/// A text that is equal for schemas that read the same bytes as the same values, however they are spelled.
#[cfg(feature = "formats")]
pub fn identity(schema: &Schema) -> Result<String, Error> {
    let references = schema.references.iter();
    let mut texts = Vec::from_iter(references.map(|it| [it.name.as_str(), it.text.as_str()]));
    texts.sort_unstable();
    let own = crate::ParsedSchema::parse(schema)?.identity();
    texts.push([schema.format.name(), own.as_str()]);
    Ok(texts.concat().join("\0"))
}

#[cfg(not(feature = "formats"))]
pub fn identity(schema: &Schema) -> Result<String, Error> {
    validate(schema).map(|()| String::new())
}

#[cfg(not(feature = "formats"))]
pub fn validate(_: &Schema) -> Result<(), Error> {
    Err(Error::Refused(crate::codec::NO_FORMATS.to_owned()))
}

#[cfg(not(feature = "formats"))]
pub fn incompatibilities(reader: &Schema, _: &Schema) -> Result<Vec<String>, Error> {
    validate(reader).map(|()| Vec::new())
}
