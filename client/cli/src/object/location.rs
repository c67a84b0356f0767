//! Parses the names of buckets, objects and endpoints. Pure.

use std::fmt;

use url::Url;

const KEY_BYTES_MAX: usize = 1024;

/// A bucket and a key or key prefix, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub bucket: String,
    pub key: String,
}

impl Location {
    /// Accepts `s3://bucket/key` and `bucket/key`. The key is literal: nothing in it is decoded or normalized.
    pub fn parse(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix("s3://").unwrap_or(text);
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        check_bucket(bucket).map_err(|why| format!("expected s3://BUCKET/KEY; {why}"))?;
        if key.len() > KEY_BYTES_MAX {
            return Err(format!("a key has at most {KEY_BYTES_MAX} bytes"));
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }

    pub fn with_key(&self, key: impl Into<String>) -> Self {
        Self {
            bucket: self.bucket.clone(),
            key: key.into(),
        }
    }

    /// Whether this names a bucket or ends with a slash.
    pub fn is_directory(&self) -> bool {
        self.key.is_empty() || self.key.ends_with('/')
    }

    /// The prefix of everything below this key: `logs/` for `logs`, so that `logs-old` is not included.
    pub fn as_directory(&self) -> Self {
        match self.is_directory() {
            true => self.clone(),
            false => self.with_key(format!("{}/", self.key)),
        }
    }

    /// The key's last segment, if it is safe as the name of a file in a directory.
    pub fn file_name(&self) -> Option<&str> {
        let name = self.key.rsplit('/').next()?;
        let is_special = matches!(name, "" | "." | "..");
        (!is_special && !name.contains(char::is_control)).then_some(name)
    }
}

impl fmt::Display for Location {
    /// Escapes control characters, including line breaks.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = logctl_common::output::escaped(&self.key);
        write!(f, "s3://{}/{key}", self.bucket)
    }
}

/// A bucket's name, with or without `s3://`.
pub fn bucket(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("s3://").unwrap_or(text);
    let name = name.strip_suffix('/').unwrap_or(name);
    check_bucket(name)?;
    Ok(name.to_owned())
}

pub fn is_bucket_char(c: char) -> bool {
    matches!(c, 'a'..='z' | '0'..='9' | '.' | '-')
}

/// The broker applies S3's remaining rules.
fn check_bucket(name: &str) -> Result<(), &'static str> {
    match (3..=63).contains(&name.len()) && name.chars().all(is_bucket_char) {
        true => Ok(()),
        false => Err("a bucket name has 3 to 63 lowercase letters, digits, dots and hyphens"),
    }
}

/// Whether a URL can name this key. URLs lose their `.` and `..` segments, and would then name another object.
pub fn fits_in_url(key: &str) -> bool {
    !key.is_empty() && !key.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Whether an XML document can name this key. Parsers reject or rewrite control characters, and some trim spaces.
pub fn fits_in_xml(key: &str) -> bool {
    let is_unsafe = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{fffe}' | '\u{ffff}');
    !key.contains(is_unsafe) && key.trim() == key
}

/// The URL of an S3 endpoint.
pub fn endpoint(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("expected http://HOST:PORT or https://HOST:PORT")?;
    match url.username().is_empty() && url.password().is_none() && url.query().is_none() {
        true => Ok(url),
        false => Err("an endpoint has no user, password or query".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(key: &str) -> Location {
        Location::parse(&format!("s3://data/{key}")).unwrap()
    }

    #[test]
    fn a_key_is_taken_literally() {
        for key in ["", "a", "/a", "a//b/", "a/../b", "%2e?#"] {
            assert_eq!(at(key).key, key);
            assert_eq!(Location::parse(&format!("data/{key}")), Ok(at(key)));
        }
        for wrong in ["", "s3://", "../a", "/data/a", "Data/a", "http://data/a"] {
            assert!(Location::parse(wrong).is_err(), "{wrong:?}");
        }
        assert!(Location::parse(&format!("data/{}", "k".repeat(1025))).is_err());
    }

    #[test]
    fn every_key_that_fits_in_a_url_keeps_its_segments() {
        let endpoint = endpoint("http://127.0.0.1:1").unwrap();
        let bucket = rusty_s3::Bucket::new(endpoint, rusty_s3::UrlStyle::Path, "data", "r");
        let bucket = bucket.unwrap();
        let segments = ["", ".", "..", "...", "%2e%2E", ".\t.", ".. ", "a\\..", "a"];
        for first in segments {
            for last in segments {
                let key = format!("{first}/{last}");
                let url = bucket.object_url(&key);
                let sent = url.path().strip_prefix("/data/");
                let is_intact = sent.is_some_and(|sent| {
                    let empty = sent.split('/').map(str::is_empty);
                    empty.eq([first.is_empty(), last.is_empty()])
                });
                assert!(is_intact || !fits_in_url(&key), "{key:?} became {url}");
            }
        }
    }

    #[test]
    fn a_key_names_only_a_plain_file() {
        assert_eq!(at("/etc/passwd").file_name(), Some("passwd"));
        for key in ["", "a/", "a/.", "a/..", "a/\u{1b}[2J"] {
            assert_eq!(at(key).file_name(), None, "{key:?}");
        }
    }
}
