//! Requests to a test broker's web console, for tests that compare it with `logctl`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::broker::Broker;
use crate::command_output::DEADLINE;

#[derive(Debug)]
pub struct Page {
    pub status: u16,
    pub body: String,
}

impl Page {
    /// The text between each `prefix` and the next quotation mark.
    pub fn values(&self, prefix: &str) -> Vec<String> {
        let rests = self.body.split(prefix).skip(1);
        let values = rests.filter_map(|rest| rest.split('"').next());
        values.map(|value| value.replace("&amp;", "&")).collect()
    }

    /// On a busy machine, a page's deadline can pass.
    fn is_incomplete(&self) -> bool {
        let signs = [
            "class=\"notice warn\"",
            "could not be read",
            "Could not plan",
        ];
        self.status == 503 || signs.iter().any(|sign| self.body.contains(sign))
    }
}

pub fn encoded(text: &str) -> String {
    Vec::from_iter(text.bytes().map(|byte| format!("%{byte:02X}"))).concat()
}

pub fn get(broker: &Broker, path: &str) -> Page {
    complete(|| request(broker, "GET", path, ""))
}

/// Reloads a page, complete or not, until it has the text.
pub fn wait_for(broker: &Broker, path: &str, text: &str) {
    until(
        || request(broker, "GET", path, ""),
        |page| page.body.contains(text),
    );
}

/// Submits the form at `path`.
pub fn submit(broker: &Broker, path: &str, fields: &str) -> Page {
    complete(|| {
        let token = get(broker, path).values("name=\"csrf\" value=\"").remove(0);
        request(broker, "POST", path, &format!("csrf={token}&{fields}"))
    })
}

fn complete(request: impl Fn() -> Page) -> Page {
    until(request, |page| !page.is_incomplete())
}

fn until(request: impl Fn() -> Page, is_ready: impl Fn(&Page) -> bool) -> Page {
    let begun = Instant::now();
    loop {
        let page = request();
        if is_ready(&page) {
            return page;
        }
        assert!(begun.elapsed() < DEADLINE, "{page:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn request(broker: &Broker, method: &str, path: &str, form: &str) -> Page {
    let address = broker.node.as_ref().expect("it runs").bound().admin;
    request_at(address, method, &format!("/console{path}"), form)
}

/// One request to any path of an admin port.
pub fn request_at(address: SocketAddr, method: &str, path: &str, form: &str) -> Page {
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );
    socket.write_all(request.as_bytes()).expect("it is sent");
    let mut body = String::new();
    socket.read_to_string(&mut body).expect("a response");
    let status = body[9..12].parse().expect("a status");
    Page { status, body }
}
