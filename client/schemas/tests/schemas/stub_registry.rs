//! An HTTP server on loopback with prepared responses, in place of a schema registry.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::Value;

pub struct StubRegistry {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// By path, with or without a query: the status, which further header lines may follow, and the body.
    responses: BTreeMap<String, (String, String)>,
    /// The head of each request.
    requests: Vec<String>,
    is_stopped: bool,
}

impl StubRegistry {
    pub fn start() -> StubRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let registry = StubRegistry {
            address: listener.local_addr().expect("an address"),
            state: Arc::default(),
        };
        let state = registry.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if lock(&state).is_stopped {
                    break;
                }
                serve(stream, &state);
            }
        });
        registry
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn respond(&self, path: &str, status: &str, body: &str) {
        let response = (status.to_owned(), body.to_owned());
        lock(&self.state).responses.insert(path.into(), response);
    }

    /// Serves `document` by its ID, and as version 1 and the latest version of a subject.
    pub fn register(&self, id: u32, subject: &str, mut document: Value) {
        let by_id = format!("/schemas/ids/{id}");
        self.respond(&by_id, "200 OK", &document.to_string());
        document["id"] = id.into();
        for version in ["1", "latest"] {
            let path = format!("/subjects/{subject}/versions/{version}");
            self.respond(&path, "200 OK", &document.to_string());
        }
    }

    /// The heads of the requests so far.
    pub fn requests(&self) -> Vec<String> {
        lock(&self.state).requests.clone()
    }

    /// The paths of the requests so far.
    pub fn paths(&self) -> Vec<String> {
        Vec::from_iter(self.requests().iter().map(|head| path(head).to_owned()))
    }
}

impl Drop for StubRegistry {
    fn drop(&mut self) {
        lock(&self.state).is_stopped = true;
        TcpStream::connect(self.address).ok();
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no panic")
}

fn path(head: &str) -> &str {
    head.split([' ', '?']).nth(1).unwrap_or_default()
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
    let mut state = lock(state);
    let unknown = || ("404 Not Found".into(), r#"{"error_code":40403}"#.into());
    let exact = head
        .split(' ')
        .nth(1)
        .and_then(|target| state.responses.get(target));
    let response = exact.or_else(|| state.responses.get(path(&head)));
    let (status, body) = response.cloned().unwrap_or_else(unknown);
    state.requests.push(head);
    drop(state);
    let length = body.len();
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).ok();
}
