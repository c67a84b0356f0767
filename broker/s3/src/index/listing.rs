//! Pages of objects or uploads. A page costs one seek, and one more for each common prefix,
//! however many keys the bucket has.

use super::messages::{Entry, Listing, Response};
use super::records::{Kind, parse_upload_name, shifted, upload_name};
use super::table::decoded;
use super::{Index, Target};
use crate::store::{PAGE_MAX, StoreResult};
use bytes::Bytes;

impl Index {
    pub(super) fn list(
        &self,
        kind: Kind,
        target: &Target,
        query: &Listing,
    ) -> StoreResult<Response> {
        self.bucket(target)?;
        let name_of = |key: &str| match kind {
            Kind::Upload => shifted(key.as_bytes()),
            _ => key.as_bytes().to_vec(),
        };
        let after = match kind {
            _ if query.after.is_empty() => Vec::new(),
            Kind::Upload if query.after_upload_id.is_empty() => {
                [name_of(&query.after), vec![1]].concat()
            }
            Kind::Upload => [upload_name(&query.after, &query.after_upload_id), vec![0]].concat(),
            _ => [name_of(&query.after), vec![0]].concat(),
        };
        let bucket = kind.key(&target.bucket, &[]);
        let mut records = self.table.scan(&bucket, &after.max(name_of(&query.prefix)));
        let limit = PAGE_MAX.min(query.limit as usize);
        let mut page = Response::default();
        while let Some((record_key, value)) = records.next()
            && let Some((key, upload_id)) = parse_name(kind, &record_key[bucket.len()..])
            && key.starts_with(&query.prefix)
        {
            let common = common_prefix(&key, query);
            if let Some(common) = common {
                // No name has the byte 0xFF, so this skips all keys with the common prefix.
                let next = [name_of(common), vec![0xFF]].concat();
                records = self.table.scan(&bucket, &next);
                if common <= query.after.as_str() {
                    continue;
                }
            }
            if page.entries.len() + page.common_prefixes.len() == limit {
                page.truncated = limit > 0;
                break;
            }
            match common {
                Some(common) => page.common_prefixes.push(common.to_owned()),
                None => page.entries.push(Entry {
                    key,
                    upload_id: Bytes::copy_from_slice(upload_id),
                    ..decoded(value)
                }),
            }
        }
        Ok(page)
    }
}

/// The object key, and the ID if the record is an upload.
fn parse_name(kind: Kind, name: &[u8]) -> Option<(String, &[u8])> {
    match kind {
        Kind::Upload => parse_upload_name(name),
        _ => Some((String::from_utf8_lossy(name).into_owned(), &[])),
    }
}

fn common_prefix<'k>(key: &'k str, query: &Listing) -> Option<&'k str> {
    let (prefix, delimiter) = (query.prefix.len(), query.delimiter.as_str());
    let found = key[prefix..].find(delimiter);
    let found = found.filter(|_| !delimiter.is_empty())?;
    Some(&key[..prefix + found + delimiter.len()])
}
