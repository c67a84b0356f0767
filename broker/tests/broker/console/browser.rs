//! Just enough of a browser: one connection per request, and one cookie.

use crate::common::{PATIENCE, until_seen};
use logd_client::Tls;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

#[derive(Debug)]
pub struct Page {
    pub status: u16,
    head: String,
    pub body: String,
}

impl Page {
    /// Empty if the response lacks it.
    pub fn header(&self, name: &str) -> &str {
        let mut fields = self.head.lines().filter_map(|line| line.split_once(": "));
        fields.find(|(key, _)| *key == name).map_or("", |f| f.1)
    }

    pub fn csrf_token(&self) -> &str {
        self.after("name=\"csrf\" value=\"")
    }

    /// The text between `prefix` and the next quotation mark.
    pub fn after(&self, prefix: &str) -> &str {
        let field = self.body.split_once(prefix);
        let value = field.and_then(|(_, rest)| rest.split_once('"'));
        value.unwrap_or_else(|| panic!("no {prefix} in {self:?}")).0
    }
}

#[derive(Clone)]
pub struct Browser {
    address: SocketAddr,
    pub tls: Option<Tls>,
    headers: Vec<(&'static str, String)>,
}

impl Browser {
    /// Returns when the broker is ready, which includes its console.
    pub async fn of(address: SocketAddr) -> Self {
        let browser = Self {
            address,
            tls: None,
            headers: vec![("Host", address.to_string())],
        };
        let look = async || browser.get("/readyz").await.status;
        until_seen("the broker is ready", look, |status| *status == 200).await;
        browser
    }

    /// The same browser with one header added or replaced.
    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut browser = self.clone();
        browser.headers.retain(|(known, _)| *known != name);
        browser.headers.push((name, value.to_owned()));
        browser
    }

    pub async fn get(&self, path: &str) -> Page {
        self.request("GET", path, "").await
    }

    pub async fn post(&self, path: &str, form: &str) -> Page {
        let browser = self.with("Content-Type", "application/x-www-form-urlencoded");
        browser.request("POST", path, form).await
    }

    /// Loads a form's page, and submits the form to the same path.
    pub async fn submit(&self, path: &str, fields: &str) -> Page {
        let form = format!("csrf={}&{fields}", self.csrf_token(path).await);
        self.post(path, &form).await
    }

    /// The token of the form at `path`. On a busy machine a page can time out with status 503.
    pub async fn csrf_token(&self, path: &str) -> String {
        let page = until_seen("a form", || self.get(path), |page| page.status != 503).await;
        page.csrf_token().to_owned()
    }

    /// Reloads a page until it has the text.
    pub async fn until_shown(&self, path: &str, text: &str) -> Page {
        until_seen(text, || self.get(path), |page| page.body.contains(text)).await
    }

    /// The same browser after a login.
    pub async fn log_in(&self, fields: &str) -> Self {
        let page = self.submit("/console/login", fields).await;
        assert_eq!(page.status, 303, "{page:?}");
        let cookie = page.header("set-cookie").split(';').next();
        self.with("Cookie", cookie.unwrap_or_default())
    }

    pub async fn is_let_in(&self) -> bool {
        let poll = self.with("X-Console-Poll", "1");
        match poll.get("/console/status").await {
            Page { status: 200, .. } => true,
            Page { status: 401, .. } => false,
            other => panic!("{other:?}"),
        }
    }

    pub async fn until_locked_out(&self) {
        until_seen(
            "a login is needed",
            async || self.is_let_in().await,
            |is| !is,
        )
        .await;
    }

    /// HTTP/1.0, so that the response is not chunked and ends with the connection.
    pub async fn request(&self, method: &str, path: &str, body: &str) -> Page {
        let mut request = format!("{method} {path} HTTP/1.0\r\n");
        for (name, value) in &self.headers {
            request += &format!("{name}: {value}\r\n");
        }
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        match &self.tls {
            Some(tls) => {
                let address = self.address.to_string();
                let socket = tls.connect(&address, "http/1.1", PATIENCE).await;
                exchange(socket.expect("a handshake"), &request).await
            }
            None => {
                let socket = TcpStream::connect(self.address).await;
                exchange(socket.expect("a connection"), &request).await
            }
        }
    }
}

async fn exchange(mut socket: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> Page {
    socket.write_all(request.as_bytes()).await.expect("sent");
    socket.flush().await.expect("sent");
    let mut response = Vec::new();
    // A refused request may end with a reset after its response.
    drop(socket.read_to_end(&mut response).await);
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").expect("a response");
    Page {
        status: head[9..12].parse().expect("a status"),
        head: head.to_owned(),
        body: body.to_owned(),
    }
}
