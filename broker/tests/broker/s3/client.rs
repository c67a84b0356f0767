//! An S3 client that writes HTTP by hand, so that it can also send what no SDK would.

use crate::common::PATIENCE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::{SignedDuration, Timestamp};
use logd_client::Tls;
use ring::{digest, hmac};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

#[derive(Clone, Debug)]
pub struct Key {
    pub id: String,
    pub secret: String,
}

#[derive(Clone)]
pub struct S3 {
    pub address: SocketAddr,
    pub key: Option<Key>,
    pub tls: Option<Tls>,
}

pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

pub fn sha256_hex(data: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, data).as_ref())
}

pub fn sha256_base64(data: &[u8]) -> String {
    BASE64.encode(digest::digest(&digest::SHA256, data))
}

/// Percent-encodes all but the unreserved characters and those in `kept`.
pub fn escape(text: &str, kept: &str) -> String {
    let each = text.bytes().map(|byte| match char::from(byte) {
        c if c.is_ascii_alphanumeric() || "-_.~".contains(c) || kept.contains(c) => c.to_string(),
        _ => format!("%{byte:02X}"),
    });
    each.collect()
}

impl S3 {
    /// `path` is not yet encoded.
    pub fn request(&self, method: &'static str, path: &str) -> Request {
        Request {
            client: self.clone(),
            method,
            path: escape(path, "/"),
            query: BTreeMap::new(),
            headers: BTreeMap::from([("host".into(), self.address.to_string())]),
            unsigned_headers: Vec::new(),
            body: Vec::new(),
            time: Timestamp::now(),
            region: "us-east-1",
            presigned: false,
        }
    }

    pub fn get(&self, path: &str) -> Request {
        self.request("GET", path)
    }

    pub fn put(&self, path: &str, body: impl AsRef<[u8]>) -> Request {
        self.request("PUT", path).body(body)
    }

    pub fn with_key(&self, key: Option<Key>) -> Self {
        Self {
            key,
            ..self.clone()
        }
    }
}

#[derive(Clone)]
pub struct Request {
    client: S3,
    method: &'static str,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    /// Whole lines, which are sent first.
    unsigned_headers: Vec<u8>,
    body: Vec<u8>,
    time: Timestamp,
    region: &'static str,
    presigned: bool,
}

impl Request {
    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query.insert(name.into(), escape(value, ""));
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    pub fn unsigned_header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let line = [name.as_bytes(), b": ", value.as_ref(), b"\r\n"];
        self.unsigned_headers.extend(line.concat());
        self
    }

    pub fn body(mut self, body: impl AsRef<[u8]>) -> Self {
        self.body = body.as_ref().to_vec();
        self
    }

    pub fn region(mut self, region: &'static str) -> Self {
        self.region = region;
        self
    }

    pub fn signed_ago(mut self, seconds: i64) -> Self {
        self.time -= SignedDuration::from_secs(seconds);
        self
    }

    pub fn presigned(mut self, seconds: u32) -> Self {
        self.presigned = true;
        self.query("X-Amz-Expires", &seconds.to_string())
    }

    /// Frames `data` as one unsigned chunk, followed by `trailer`, which is announced to be a SHA-256 checksum.
    pub fn unsigned_chunk(self, data: &[u8], trailer: &str) -> Self {
        let size = format!("{:x}\r\n", data.len());
        let end = format!("\r\n0\r\n{trailer}\r\n");
        self.header("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
            .header("content-encoding", "aws-chunked")
            .header("x-amz-decoded-content-length", &data.len().to_string())
            .header("x-amz-trailer", "x-amz-checksum-sha256")
            .body([size.as_bytes(), data, end.as_bytes()].concat())
    }

    /// Frames `data` in signed chunks, and lets `damage` change the result. Must be the last change of the request.
    pub fn signed_chunks(self, data: &[u8], damage: impl FnOnce(&mut Vec<u8>)) -> Self {
        let request = self
            .header("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD")
            .header("x-amz-decoded-content-length", &data.len().to_string());
        let mut signature = request.clone().sign();
        let mut body = Vec::new();
        for chunk in data.chunks(65_536).chain([&[][..]]) {
            let hashes = format!("{signature}\n{}\n{}", sha256_hex(b""), sha256_hex(chunk));
            signature = request.signature("AWS4-HMAC-SHA256-PAYLOAD", &hashes);
            body.extend(format!("{:x};chunk-signature={signature}\r\n", chunk.len()).bytes());
            body.extend([chunk, b"\r\n"].concat());
        }
        damage(&mut body);
        request.body(body)
    }

    fn date(&self) -> String {
        self.time.strftime("%Y%m%dT%H%M%SZ").to_string()
    }

    fn scope(&self) -> String {
        format!("{}/{}/s3/aws4_request", &self.date()[..8], self.region)
    }

    fn signature(&self, algorithm: &str, hashes: &str) -> String {
        let secret = &self.client.key.as_ref().expect("a key").secret;
        let (date, scope) = (self.date(), self.scope());
        let text = format!("{algorithm}\n{date}\n{scope}\n{hashes}");
        let steps = scope.split('/').chain([text.as_str()]);
        let signature = steps.fold(format!("AWS4{secret}").into_bytes(), |key, step| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
            hmac::sign(&key, step.as_bytes()).as_ref().to_vec()
        });
        hex(&signature)
    }

    fn query_text(&self) -> String {
        let pairs = self.query.iter().map(|(n, v)| format!("{n}={v}"));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Adds the credentials, and returns the signature.
    fn sign(&mut self) -> String {
        let id = &self.client.key.as_ref().expect("a key").id;
        let credential = format!("{id}/{}", self.scope());
        let mut payload = "UNSIGNED-PAYLOAD".to_owned();
        if !self.presigned {
            self.headers.insert("x-amz-date".into(), self.date());
            let hash = self.headers.entry("x-amz-content-sha256".into());
            payload.clone_from(hash.or_insert_with(|| sha256_hex(&self.body)));
        }
        let names = Vec::from_iter(self.headers.keys().cloned()).join(";");
        if self.presigned {
            self.query.extend([
                ("X-Amz-Algorithm".into(), "AWS4-HMAC-SHA256".into()),
                ("X-Amz-Credential".into(), escape(&credential, "")),
                ("X-Amz-Date".into(), self.date()),
                ("X-Amz-SignedHeaders".into(), escape(&names, "")),
            ]);
        }
        let lines = self.headers.iter().map(|(n, v)| format!("{n}:{v}\n"));
        let (lines, query) = (lines.collect::<String>(), self.query_text());
        let (method, path) = (self.method, &self.path);
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
        let signature = self.signature("AWS4-HMAC-SHA256", &sha256_hex(canonical.as_bytes()));
        if self.presigned {
            let name = "X-Amz-Signature".into();
            self.query.insert(name, signature.clone());
        } else {
            let value = format!(
                "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"
            );
            self.headers.insert("authorization".into(), value);
        }
        signature
    }

    /// Sends the head, and leaves the body to the caller.
    pub async fn begin(mut self) -> (Box<dyn Socket>, Vec<u8>) {
        if self.client.key.is_some() {
            self.sign();
        }
        let (method, path, query) = (self.method, &self.path, self.query_text());
        let first_line = format!("{method} {path}?{query} HTTP/1.1\r\n");
        let mut head = "connection: close\r\n".to_owned();
        if !self.headers.contains_key("content-length") {
            head += &format!("content-length: {}\r\n", self.body.len());
        }
        for (name, value) in self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        let address = self.client.address;
        let mut socket: Box<dyn Socket> = match &self.client.tls {
            Some(tls) => {
                let stream = tls
                    .connect(&address.to_string(), "http/1.1", PATIENCE)
                    .await;
                Box::new(stream.expect("a TLS connection"))
            }
            None => Box::new(TcpStream::connect(address).await.expect("a connection")),
        };
        let (first, signed) = (first_line.as_bytes(), head.as_bytes());
        let head = [first, &self.unsigned_headers, signed, b"\r\n"].concat();
        write(&mut socket, &head).await;
        (socket, self.body)
    }

    pub async fn send(self) -> Reply {
        let (mut socket, body) = self.begin().await;
        write(&mut socket, &body).await;
        Reply::read(&mut socket).await
    }

    /// See [`Reply::outcome`].
    pub async fn outcome(self) -> String {
        self.send().await.outcome()
    }

    /// Panics unless the request succeeds.
    pub async fn ok(self) -> Reply {
        let reply = self.send().await;
        assert!(reply.status < 300, "{} {}", reply.status, reply.text());
        reply
    }
}

/// A broker that has refused the request may have stopped reading, which its reply then shows.
pub async fn write(socket: &mut Box<dyn Socket>, data: &[u8]) {
    let _ = socket.write_all(data).await;
    let _ = socket.flush().await;
}

pub struct Reply {
    /// 0 if the connection was closed without a response.
    pub status: u16,
    headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Reply {
    pub async fn read_head(socket: &mut Box<dyn Socket>) -> Self {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let byte = tokio::time::timeout(PATIENCE, socket.read_u8()).await;
            match byte.expect("a response in time") {
                Ok(byte) => head.push(byte),
                Err(_) => break,
            }
        }
        let head = String::from_utf8(head).expect("text");
        let status = head.split(' ').nth(1).map(str::parse);
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        Self {
            status: status.map_or(0, |status| status.expect("a number")),
            headers: headers.map(|(n, v)| (n.into(), v.into())).collect(),
            body: Vec::new(),
        }
    }

    /// Reads until the connection ends, however it does.
    pub async fn read_body(mut self, socket: &mut Box<dyn Socket>) -> Self {
        let read = tokio::time::timeout(PATIENCE, socket.read_to_end(&mut self.body));
        drop(read.await.expect("a body in time"));
        self
    }

    pub async fn read(socket: &mut Box<dyn Socket>) -> Self {
        Self::read_head(socket).await.read_body(socket).await
    }

    /// Empty if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The content of every XML element with this name, still escaped.
    pub fn all(&self, element: &str) -> Vec<String> {
        let (text, end) = (self.text(), format!("</{element}>"));
        let start = format!("<{element}>");
        let contents = text.split(&start).skip(1);
        let contents = contents.filter_map(|rest| rest.split_once(&end));
        contents.map(|(content, _)| content.to_owned()).collect()
    }

    pub fn one(&self, element: &str) -> String {
        let found = self.all(element).pop();
        found.unwrap_or_else(|| panic!("no {element} in {}", self.text()))
    }

    /// The status, then the error code if there is one: `404 NoSuchKey`.
    pub fn outcome(&self) -> String {
        let code = self.all("Code").pop().filter(|_| self.status >= 400);
        code.map_or(self.status.to_string(), |c| format!("{} {c}", self.status))
    }
}
