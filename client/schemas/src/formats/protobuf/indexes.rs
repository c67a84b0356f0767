//! The message indexes after a registry's prefix: the position of the record's message in its file, and in the
//! messages around it. They are zigzag varints after their count; a count of 0 stands for the first message.

use std::collections::BTreeSet;
use std::iter::successors;

use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use crate::limits::DEPTH_MAX;

pub(super) fn read(data: &mut &[u8]) -> Result<Vec<usize>, String> {
    let mut next = || {
        let zigzag = decode_varint(data).ok().filter(|zigzag| zigzag % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let indexes = match next() {
        Some(0) => Some(vec![0]),
        Some(count @ ..=DEPTH_MAX) => (0..count).map(|_| next()).collect(),
        _ => None,
    };
    indexes.ok_or_else(|| "its message indexes are malformed".to_owned())
}

/// The entry types that `map<K, V>` fields imply, by their full names. Indexes count only the messages that the
/// schema's text declares, including those with `option map_entry = true`.
pub(super) struct ImpliedEntries(BTreeSet<String>);

impl ImpliedEntries {
    /// `file` is parsed but not compiled, so declared options are not interpreted yet.
    pub fn of(file: &FileDescriptorProto) -> ImpliedEntries {
        let mut entries = ImpliedEntries(BTreeSet::new());
        entries.add(file.package(), &file.message_type);
        entries
    }

    fn add(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = match scope {
                "" => message.name().to_owned(),
                _ => format!("{scope}.{}", message.name()),
            };
            self.add(&name, &message.nested_type);
            if message
                .options
                .as_ref()
                .is_some_and(|options| options.map_entry())
            {
                self.0.insert(name);
            }
        }
    }

    fn is_declared(&self, message: &MessageDescriptor) -> bool {
        !self.0.contains(message.full_name())
    }
}

pub(super) fn resolve(
    file: &FileDescriptor,
    implied: &ImpliedEntries,
    indexes: &[usize],
) -> Result<MessageDescriptor, String> {
    let find = || {
        let (first, nested) = indexes.split_first()?;
        let mut message = file.messages().nth(*first)?;
        for index in nested {
            let child = message
                .child_messages()
                .filter(|child| implied.is_declared(child))
                .nth(*index)?;
            message = child;
        }
        Some(message)
    };
    find().ok_or_else(|| format!("the schema has no message with the indexes {indexes:?}"))
}

pub(super) fn write(message: &MessageDescriptor, implied: &ImpliedEntries, out: &mut Vec<u8>) {
    let mut indexes = Vec::new();
    for message in successors(Some(message.clone()), MessageDescriptor::parent_message) {
        let is_earlier = |other: &MessageDescriptor| *other != message;
        indexes.push(match message.parent_message() {
            Some(parent) => {
                let earlier = parent.child_messages().take_while(is_earlier);
                earlier.filter(|other| implied.is_declared(other)).count()
            }
            None => message
                .parent_file()
                .messages()
                .take_while(is_earlier)
                .count(),
        });
    }
    if indexes == [0] {
        return out.push(0);
    }
    encode_varint(2 * indexes.len() as u64, out);
    for index in indexes.into_iter().rev() {
        encode_varint(2 * index as u64, out);
    }
}
