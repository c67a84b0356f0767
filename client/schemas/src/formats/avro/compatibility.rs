//! The schema resolution of Avro's specification. As in Java, logical types play no part.

use std::collections::HashMap;
use std::mem::discriminant;

use super::super::json::Json;
use super::super::proof::Proof;
use super::prepare::{full_name, split_name};
use super::schema::{AvroSchema, Field, Kind, Type};

pub(in crate::formats) fn incompatibilities(
    reader: &AvroSchema,
    writer: &AvroSchema,
) -> Vec<String> {
    Proof::run((0, 0, 0), &mut |proof, (_, read, written)| {
        resolve(proof, &reader.types, read, &writer.types[written], written);
    })
}

fn resolve<'a>(
    proof: &mut Proof<'a>,
    types: &'a [Type],
    read: usize,
    writer: &Type,
    written: usize,
) {
    let reader = &types[read];
    match (&reader.kind, &writer.kind) {
        (_, Kind::Union { branches, .. }) => {
            for branch in branches {
                proof.require("", (0, read, *branch));
            }
        }
        (Kind::Union { branches, .. }, _) => {
            let mut candidates = Vec::new();
            for branch in branches {
                if is_match(proof, &types[*branch], writer) {
                    candidates.push((0, *branch, written));
                }
            }
            match candidates.is_empty() {
                true => proof.fail(
                    "",
                    format_args!(
                        "the reader's union has no branch for the writer's {}",
                        describe(writer)
                    ),
                ),
                false => proof.require_any("", &candidates, ""),
            }
        }
        _ if !is_match(proof, reader, writer) => {
            proof.fail(
                "",
                format_args!(
                    "the reader's {} cannot read the writer's {}",
                    describe(reader),
                    describe(writer)
                ),
            );
        }
        (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
            proof.require("*", (0, *read, *written));
        }
        (Kind::Enum(known), Kind::Enum(symbols)) if !reader.has_default => {
            let known = index(proof, known.len(), &|index| &known[index]);
            for symbol in symbols {
                if proof.spend_on(symbol) && !known.contains_key(symbol.as_str()) {
                    proof.fail(
                        "",
                        format_args!(
                            "the reader's enum has neither the symbol {symbol} nor a default"
                        ),
                    );
                }
            }
        }
        _ => {
            if let (Some(read), Some(written)) = (fields(reader), fields(writer)) {
                resolve_fields(proof, types, read, written);
            }
        }
    }
}

fn resolve_fields<'a>(proof: &mut Proof<'a>, types: &[Type], read: &'a [Field], written: &[Field]) {
    let positions = index(proof, written.len(), &|index| &written[index].name);
    for field in read {
        let (mut source, mut is_ambiguous) = (None, false);
        for name in std::iter::once(&field.name).chain(&field.aliases) {
            if proof.spend_on(name)
                && let Some(position) = positions.get(name.as_str())
            {
                is_ambiguous |= source
                    .replace(position)
                    .is_some_and(|other| other != position);
            }
        }
        match (source, &field.default) {
            _ if is_ambiguous => proof.fail(
                &field.name,
                format_args!("the reader's name and aliases match several of the writer's fields"),
            ),
            (Some(position), _) => proof.require(
                &field.name,
                (0, field.type_index, written[*position].type_index),
            ),
            (None, Some(default)) if fits(proof, types, field.type_index, default) => {}
            (None, Some(_)) => proof.fail(
                &field.name,
                format_args!(
                    "the writer lacks this field, and the reader's default does not fit its type"
                ),
            ),
            (None, None) => proof.fail(
                &field.name,
                format_args!("the writer lacks this field, and the reader has no default for it"),
            ),
        }
    }
}

fn index<'a>(
    proof: &mut Proof,
    count: usize,
    name: &dyn Fn(usize) -> &'a str,
) -> HashMap<&'a str, usize> {
    let mut positions = HashMap::new();
    for position in 0..count {
        if !proof.spend_on(name(position)) {
            break;
        }
        positions.insert(name(position), position);
    }
    positions
}

/// Compares two types that are not unions, apart from what they contain.
fn is_match(proof: &mut Proof, reader: &Type, writer: &Type) -> bool {
    proof.spend(1);
    match (&reader.kind, &writer.kind) {
        (Kind::Long(_), Kind::Int(_))
        | (Kind::Float, Kind::Int(_) | Kind::Long(_))
        | (Kind::Double, Kind::Int(_) | Kind::Long(_) | Kind::Float)
        | (
            Kind::String | Kind::Bytes { size: None, .. },
            Kind::String | Kind::Bytes { size: None, .. },
        ) => true,
        (Kind::Bytes { size, .. }, Kind::Bytes { size: written, .. }) => {
            size == written && has_name(proof, reader, &writer.name)
        }
        (Kind::Enum(_), Kind::Enum(_)) => has_name(proof, reader, &writer.name),
        _ if fields(reader).and(fields(writer)).is_some() => has_name(proof, reader, &writer.name),
        (read, written) => discriminant(read) == discriminant(written),
    }
}

/// The namespace counts only in an alias.
fn has_name(proof: &mut Proof, reader: &Type, written: &str) -> bool {
    if !proof.spend((reader.name.len() + written.len()) / 64) {
        return false;
    }
    let (namespace, name) = split_name(&reader.name, "");
    name == split_name(written, "").1
        || reader.aliases.iter().any(|alias| {
            proof.spend_on(alias)
                && proof.spend_on(namespace)
                && full_name(alias, namespace) == written
        })
}

/// Whether a reader can use a default. The depth of its JSON bounds the recursion.
fn fits(proof: &mut Proof, types: &[Type], expected: usize, value: &Json) -> bool {
    if !proof.spend_on(value.text().unwrap_or_default()) {
        return false;
    }
    match (&types[expected].kind, value) {
        (Kind::Union { branches, .. }, _) => branches
            .iter()
            .any(|branch| fits(proof, types, *branch, value)),
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Int(_) | Kind::Long(_) | Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes { .. }, Json::String(_)) => true,
        (Kind::Float | Kind::Double, Json::String(text)) => text.parse::<f64>().is_ok(),
        (Kind::Enum(symbols), Json::String(text)) => symbols
            .iter()
            .any(|symbol| proof.spend_on(symbol) && symbol == text),
        (Kind::Array(inner), Json::Array(items)) => {
            items.iter().all(|item| fits(proof, types, *inner, item))
        }
        (Kind::Map(inner), Json::Object(entries)) => entries
            .iter()
            .all(|entry| fits(proof, types, *inner, &entry.1)),
        (Kind::Record(fields) | Kind::VariableScaleDecimal(fields), Json::Object(entries)) => {
            let positions = index(proof, entries.len(), &|index| &entries[index].0);
            fields.iter().all(|field| {
                proof.spend_on(&field.name)
                    && match positions.get(field.name.as_str()) {
                        Some(position) => {
                            fits(proof, types, field.type_index, &entries[*position].1)
                        }
                        None => field.default.is_some(),
                    }
            })
        }
        _ => false,
    }
}

fn fields(record: &Type) -> Option<&[Field]> {
    match &record.kind {
        Kind::Record(fields) | Kind::VariableScaleDecimal(fields) => Some(fields),
        _ => None,
    }
}

fn describe(Type { kind, name, .. }: &Type) -> String {
    match kind {
        Kind::Record(_) | Kind::VariableScaleDecimal(_) => format!("record {name:.100}"),
        Kind::Enum(_) => format!("enum {name:.100}"),
        Kind::Bytes {
            size: Some(size), ..
        } => format!("fixed {name:.100} of {size} bytes"),
        _ => name.clone(),
    }
}
