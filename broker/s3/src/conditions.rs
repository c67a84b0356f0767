//! Conditional requests, by RFC 9110 section 13. Pure.

use crate::errors::unsupported;
use crate::head::RequestHead;
use crate::store::{Condition, ObjectInfo};
use s3s::S3Result;
use s3s::dto::{Timestamp, TimestampFormat};
use std::time::{Duration, UNIX_EPOCH};

pub(crate) fn timestamp(unix_ms: i64) -> Timestamp {
    (UNIX_EPOCH + Duration::from_millis(unix_ms.try_into().unwrap_or(0))).into()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Proceed,
    NotModified,
    Failed,
}

/// Evaluates the headers `if-match` and so on, whose names begin with `prefix`.
pub(crate) fn evaluate(head: &RequestHead, prefix: &str, object: &ObjectInfo) -> Verdict {
    let header = |name: &str| head.header(&format!("{prefix}{name}"));
    let date = |name: &str| Timestamp::parse(TimestampFormat::HttpDate, header(name)?).ok();
    // Dates in headers have whole seconds.
    let modified = timestamp(object.modified_ms - object.modified_ms % 1000);
    let matches = |list: &str, weak_too: bool| {
        list.split(',').map(str::trim).any(|etag| {
            let etag = etag.strip_prefix("W/").filter(|_| weak_too).unwrap_or(etag);
            etag == "*" || etag.trim_matches('"') == object.digest.etag
        })
    };
    let failed = match header("if-match") {
        Some(etags) => !matches(etags, false),
        None => date("if-unmodified-since").is_some_and(|since| modified > since),
    };
    let unchanged = match header("if-none-match") {
        Some(etags) => matches(etags, true),
        None => date("if-modified-since").is_some_and(|since| modified <= since),
    };
    match (failed, unchanged) {
        (true, _) => Verdict::Failed,
        (false, true) => Verdict::NotModified,
        (false, false) => Verdict::Proceed,
    }
}

/// Whether `Range` applies. A date in `If-Range` never counts, as an object can change twice in a second.
pub(crate) fn range_applies(head: &RequestHead, object: &ObjectInfo) -> bool {
    let validator = head.header("if-range");
    validator.is_none_or(|etag| etag.trim_matches('"') == object.digest.etag)
}

/// The condition of a write, which the store decides when it commits.
pub(crate) fn of_write(head: &RequestHead) -> S3Result<Condition> {
    if head.headers.contains_key("if-unmodified-since") {
        return Err(unsupported("If-Unmodified-Since on a write; use If-Match"));
    }
    let etag = |name: &str| {
        let mut values = head.headers.get_all(name).iter().map(|v| v.to_str());
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some(Ok(etag)), None) if !etag.contains([',', '/']) => {
                Ok(Some(etag.trim_matches('"').to_owned()))
            }
            _ => Err(unsupported(&format!("several or weak ETags in {name}"))),
        }
    };
    Ok(Condition {
        if_match: etag("if-match")?,
        if_none_match: etag("if-none-match")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "Thu, 01 Jan 1970 00:00:04 GMT";
    const THEN: &str = "Thu, 01 Jan 1970 00:00:05 GMT";

    fn verdict(headers: &[(&str, &str)]) -> Verdict {
        let mut request = http::Request::builder();
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let head = RequestHead::parse(&request.body(()).unwrap().into_parts().0).unwrap();
        let mut object = ObjectInfo::default();
        (object.modified_ms, object.digest.etag) = (5_900, "e".into());
        evaluate(&head, "", &object)
    }

    #[test]
    fn etags_take_precedence_over_dates_and_failure_over_not_modified() {
        use Verdict::*;
        let cases: [(&[_], _); 9] = [
            (&[("if-match", "\"x\", \"e\"")], Proceed),
            (&[("if-match", "W/\"e\"")], Failed),
            (&[("if-none-match", "W/\"e\"")], NotModified),
            (&[("if-modified-since", THEN)], NotModified),
            (&[("if-modified-since", BEFORE)], Proceed),
            (&[("if-unmodified-since", BEFORE)], Failed),
            (
                &[("if-match", "e"), ("if-unmodified-since", BEFORE)],
                Proceed,
            ),
            (
                &[("if-none-match", "x"), ("if-modified-since", THEN)],
                Proceed,
            ),
            (&[("if-match", "x"), ("if-none-match", "*")], Failed),
        ];
        for (headers, expected) in cases {
            assert_eq!(verdict(headers), expected, "{headers:?}");
        }
    }
}
