//! The messages of RFC 4120 that a service reads and writes, in the framing of RFC 4121. Field numbers are those of the RFC.

use crate::asn1::{
    self, Fields, application, encode, encode_fields, encode_integer, encode_message, encode_time,
};
use crate::crypto::{BLOCK_BYTES, Key, Usage};
use crate::principal::Principal;
use der::{Tag, Tagged};

/// The object identifier 1.2.840.113554.1.2.2.
pub(crate) const MECHANISM: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const VERSION: i64 = 5;

const TICKET: u32 = 1;
const AUTHENTICATOR: u32 = 2;
const TICKET_CONTENTS: u32 = 3;
const AP_REQUEST: u32 = 14;
const AP_REPLY: u32 = 15;
const AP_REPLY_CONTENTS: u32 = 27;

const AP_REQUEST_TOKEN: &[u8] = &[1, 0];
const AP_REPLY_TOKEN: &[u8] = &[2, 0];

const GSS_CHECKSUM: i64 = 0x8003;
const GSS_MUTUAL: u8 = 2;
const TICKET_INVALID: u32 = 1 << (31 - 7);
const TICKET_ANONYMOUS: u32 = 1 << (31 - 16);

/// A key or a checksum, with the number of its type.
pub(crate) type TypedBytes<'a> = (i64, &'a [u8]);

fn typed_bytes<'a>(outer: &Fields<'a>, number: usize) -> Option<TypedBytes<'a>> {
    let fields = outer.nested(number)?;
    Some((fields.integer(0)?, fields.bytes(1, Tag::OctetString)?))
}

/// The name is always the field after the realm.
fn principal(fields: &Fields<'_>, realm: usize) -> Option<Principal> {
    let components = asn1::elements(fields.nested(realm + 1)?.encoded(1)?)?;
    let components = components.map(|part| {
        Some(
            part.filter(|part| part.tag() == Tag::GeneralString)?
                .value(),
        )
    });
    Principal::new(fields.bytes(realm, Tag::GeneralString)?, components)
}

pub(crate) struct EncryptedData<'a> {
    pub encryption_type: i64,
    /// 0 if it is not given.
    pub key_version: u32,
    pub ciphertext: &'a [u8],
}

impl<'a> EncryptedData<'a> {
    fn parse(fields: &Fields<'a>) -> Option<Self> {
        Some(Self {
            encryption_type: fields.integer(0)?,
            key_version: fields.optional(1, Fields::unsigned)?.unwrap_or(0),
            ciphertext: fields.bytes(2, Tag::OctetString)?,
        })
    }
}

/// The client's first token. Only the ciphertexts are protected against changes.
pub(crate) struct ApRequest<'a> {
    pub service: Principal,
    pub ticket: EncryptedData<'a>,
    pub authenticator: EncryptedData<'a>,
}

impl<'a> ApRequest<'a> {
    pub fn parse(token: &'a [u8]) -> Option<Self> {
        let message = asn1::contents(application(0), token)?
            .strip_prefix(MECHANISM)?
            .strip_prefix(AP_REQUEST_TOKEN)?;
        let request = Fields::parse_message(AP_REQUEST, message)?;
        let ticket = Fields::parse_message(TICKET, request.encoded(3)?)?;
        if [request.integer(0)?, request.integer(1)?, ticket.integer(0)?]
            != [VERSION, AP_REQUEST.into(), VERSION]
        {
            return None;
        }
        Some(Self {
            service: principal(&ticket, 1)?,
            ticket: EncryptedData::parse(&ticket.nested(3)?)?,
            authenticator: EncryptedData::parse(&request.nested(4)?)?,
        })
    }
}

pub(crate) struct Ticket<'a> {
    pub client: Principal,
    pub session_key: TypedBytes<'a>,
    /// A postdated ticket that the KDC has not validated.
    pub is_invalid: bool,
    pub is_anonymous: bool,
    pub start: u64,
    pub end: u64,
}

impl<'a> Ticket<'a> {
    pub fn parse(plaintext: &'a [u8]) -> Option<Self> {
        let fields = Fields::parse_message(TICKET_CONTENTS, plaintext)?;
        let flags = fields.flags(0)?;
        Some(Self {
            is_invalid: flags & TICKET_INVALID != 0,
            is_anonymous: flags & TICKET_ANONYMOUS != 0,
            session_key: typed_bytes(&fields, 1)?,
            client: principal(&fields, 2)?,
            start: fields.optional(6, Fields::time)?.unwrap_or(fields.time(5)?),
            end: fields.time(7)?,
        })
    }
}

pub(crate) struct Authenticator<'a> {
    pub client: Principal,
    pub wants_mutual: bool,
    pub time: u64,
    microseconds: i64,
    pub subkey: Option<TypedBytes<'a>>,
    pub sequence: u32,
}

impl<'a> Authenticator<'a> {
    pub fn parse(plaintext: &'a [u8]) -> Option<Self> {
        let fields = Fields::parse_message(AUTHENTICATOR, plaintext)?;
        // The checksum has a length, 16 bytes of channel bindings, which SASL does not use, and the flags.
        let (VERSION, (GSS_CHECKSUM, [16, 0, 0, 0, checksum @ ..])) =
            (fields.integer(0)?, typed_bytes(&fields, 3)?)
        else {
            return None;
        };
        Some(Self {
            client: principal(&fields, 1)?,
            wants_mutual: checksum.get(16..20)?[0] & GSS_MUTUAL != 0,
            microseconds: fields.integer(4)?,
            time: fields.time(5)?,
            subkey: fields.optional(6, typed_bytes)?,
            sequence: fields.optional(7, Fields::unsigned)?.unwrap_or(0),
        })
    }

    /// The AP-REP token, which proves to the client that this service could read its ticket.
    pub fn reply(
        &self,
        session_key: &Key,
        subkey: &Key,
        sequence: u32,
        confounder: &[u8; BLOCK_BYTES],
    ) -> Option<Vec<u8>> {
        let subkey = [
            (0, encode_integer(subkey.kind as i64)?),
            (1, encode(Tag::OctetString, subkey.bytes())?),
        ];
        let contents = [
            (0, encode_time(self.time)?),
            (1, encode_integer(self.microseconds)?),
            (2, encode_fields(&subkey)?),
            (3, encode_integer(sequence.into())?),
        ];
        let contents = encode_message(AP_REPLY_CONTENTS, &contents)?;
        let ciphertext = session_key.encrypt(Usage::ApReply, confounder, &contents)?;
        let encrypted = [
            (0, encode_integer(session_key.kind as i64)?),
            (2, encode(Tag::OctetString, &ciphertext)?),
        ];
        let reply = [
            (0, encode_integer(VERSION)?),
            (1, encode_integer(AP_REPLY.into())?),
            (2, encode_fields(&encrypted)?),
        ];
        encode(
            application(0),
            &[
                MECHANISM,
                AP_REPLY_TOKEN,
                &encode_message(AP_REPLY, &reply)?,
            ]
            .concat(),
        )
    }
}
