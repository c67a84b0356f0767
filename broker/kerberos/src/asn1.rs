//! The shapes of DER that Kerberos uses. Reading borrows from the input, does not recurse, and gives `None` for malformed data.

use der::asn1::{AnyRef, GeneralizedTime};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

/// The largest structure, a ticket's encrypted part, has this many fields.
const FIELDS_MAX: usize = 11;

pub(crate) const fn application(number: u32) -> Tag {
    Tag::Application {
        constructed: true,
        number: TagNumber(number),
    }
}

const fn field_tag(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(number),
    }
}

/// The contents of `encoded`, which must be exactly one value with this tag.
pub(crate) fn contents(tag: Tag, encoded: &[u8]) -> Option<&[u8]> {
    let value = AnyRef::from_der(encoded).ok()?;
    (value.tag() == tag).then_some(value.value())
}

/// The elements of a SEQUENCE. The caller must stop at the first that is `None`.
pub(crate) fn elements(encoded: &[u8]) -> Option<impl Iterator<Item = Option<AnyRef<'_>>>> {
    let mut reader = SliceReader::new(contents(Tag::Sequence, encoded)?).ok()?;
    Some(std::iter::from_fn(move || {
        (!reader.is_finished()).then(|| AnyRef::decode(&mut reader).ok())
    }))
}

/// A SEQUENCE whose fields have the explicit tags `[0]`, `[1]` and so on.
pub(crate) struct Fields<'a>([Option<&'a [u8]>; FIELDS_MAX]);

impl<'a> Fields<'a> {
    pub fn parse(encoded: &'a [u8]) -> Option<Self> {
        let mut fields = [None; FIELDS_MAX];
        let mut remaining = (0..).zip(&mut fields);
        for element in elements(encoded)? {
            let element = element?;
            let (_, field) = remaining.find(|(number, _)| field_tag(*number) == element.tag())?;
            *field = Some(element.value());
        }
        Some(Self(fields))
    }

    pub fn parse_message(number: u32, encoded: &'a [u8]) -> Option<Self> {
        Self::parse(contents(application(number), encoded)?)
    }

    pub fn encoded(&self, number: usize) -> Option<&'a [u8]> {
        *self.0.get(number)?
    }

    /// Distinguishes an absent field, `Some(None)`, from a malformed one.
    pub fn optional<T>(
        &self,
        number: usize,
        read: fn(&Self, usize) -> Option<T>,
    ) -> Option<Option<T>> {
        self.encoded(number)
            .map_or(Some(None), |_| read(self, number).map(Some))
    }

    pub fn nested(&self, number: usize) -> Option<Self> {
        Self::parse(self.encoded(number)?)
    }

    pub fn bytes(&self, number: usize, tag: Tag) -> Option<&'a [u8]> {
        contents(tag, self.encoded(number)?)
    }

    pub fn integer(&self, number: usize) -> Option<i64> {
        i64::from_der(self.encoded(number)?).ok()
    }

    /// Some implementations write these as signed numbers.
    pub fn unsigned(&self, number: usize) -> Option<u32> {
        self.integer(number).map(|value| value as u32)
    }

    /// In seconds since 1970.
    pub fn time(&self, number: usize) -> Option<u64> {
        let time = GeneralizedTime::from_der(self.encoded(number)?).ok()?;
        Some(time.to_unix_duration().as_secs())
    }

    /// Flag 0 is the highest bit.
    pub fn flags(&self, number: usize) -> Option<u32> {
        let bits = self.bytes(number, Tag::BitString)?.get(1..)?;
        Some(u32::from_be_bytes(*bits.first_chunk()?))
    }
}

pub(crate) fn encode(tag: Tag, contents: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, contents).ok()?.to_der().ok()
}

pub(crate) fn encode_integer(value: i64) -> Option<Vec<u8>> {
    value.to_der().ok()
}

pub(crate) fn encode_time(seconds: u64) -> Option<Vec<u8>> {
    let time = GeneralizedTime::from_unix_duration(std::time::Duration::from_secs(seconds));
    time.ok()?.to_der().ok()
}

pub(crate) fn encode_fields(fields: &[(u32, Vec<u8>)]) -> Option<Vec<u8>> {
    let mut contents = Vec::new();
    for (number, value) in fields {
        contents.extend(encode(field_tag(*number), value)?);
    }
    encode(Tag::Sequence, &contents)
}

pub(crate) fn encode_message(number: u32, fields: &[(u32, Vec<u8>)]) -> Option<Vec<u8>> {
    encode(application(number), &encode_fields(fields)?)
}
