//! `logctl object` through a proxy that breaks connections or changes bytes.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::objects::{MIB, Store, content};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Disconnect,
    FlipBit,
}

/// Applies a fault once, to the first connection that carries a mebibyte in either direction.
struct Proxy {
    url: String,
    pending: Arc<Mutex<Option<Fault>>>,
}

impl Proxy {
    fn start(store: &Store) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let (pending, target) = (Arc::new(Mutex::new(None)), store.address.clone());
        let shared = pending.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let server = TcpStream::connect(&target).expect("the S3 port");
                for pair in [[&client, &server], [&server, &client]] {
                    let [from, to] = pair.map(|socket| socket.try_clone().expect("a socket"));
                    let pending = shared.clone();
                    thread::spawn(move || relay(from, to, &pending));
                }
            }
        });
        Self { url, pending }
    }

    fn run(
        &self,
        store: &Store,
        fault: Fault,
        line: &[&str],
    ) -> crate::command_output::CommandOutput {
        *self.pending.lock().expect("a lock") = Some(fault);
        let ended = store.run(&[&["object", "--endpoint", &self.url], line].concat());
        assert_eq!(*self.pending.lock().expect("a lock"), None, "{ended:?}");
        ended
    }
}

fn relay(mut from: TcpStream, mut to: TcpStream, pending: &Mutex<Option<Fault>>) {
    let (mut buffer, mut total) = (vec![0; 64 << 10], 0);
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        total += length;
        match pending.lock().expect("a lock").take_if(|_| total > MIB) {
            Some(Fault::Disconnect) => break,
            Some(Fault::FlipBit) => buffer[length - 1] ^= 1,
            None => {}
        }
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    to.shutdown(Shutdown::Both).ok();
}

const PUT: [&str; 5] = ["put", "in", "data/k", "--part-size", "5MiB"];
const GET: [&str; 3] = ["get", "data/k", "out"];

#[test]
fn transfers_continue_after_a_broken_connection() {
    let store = Store::start();
    let proxy = Proxy::start(&store);
    for size in [2 * MIB, 7 * MIB] {
        store.write("in", content(size));
        proxy.run(&store, Fault::Disconnect, &PUT).code(0);
        proxy.run(&store, Fault::Disconnect, &GET).code(0);
        assert!(store.read("out") == content(size), "{size} bytes");
    }
}

#[test]
fn changed_bytes_are_neither_stored_nor_saved() {
    let store = Store::start();
    let proxy = Proxy::start(&store);
    store.write("out", "before");
    for size in [2 * MIB, 7 * MIB] {
        store.write("in", content(size));
        let put = proxy.run(&store, Fault::FlipBit, &PUT);
        put.code(1).says("BadDigest");
        assert!(store.keys(&["data"]).is_empty());

        store.run(&[&["object"], &PUT[..]].concat()).code(0);
        let got = proxy.run(&store, Fault::FlipBit, &GET);
        got.code(6).says("corrupt");
        assert_eq!(store.read("out"), b"before");
        store.run(&["object", "rm", "data/k"]).code(0);
    }
    let files = fs::read_dir(store.folder.path()).expect("a directory");
    assert_eq!(files.count(), 3, "the key file, in and out");
}

#[test]
fn an_endpoint_that_is_down_is_skipped_or_reported() {
    let store = Store::start();
    let unused = tokio::net::TcpSocket::new_v4().expect("a socket");
    unused.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let down = format!("http://{}", unused.local_addr().expect("an address"));
    let ls = |endpoint: &str| store.run(&["object", "ls", "data", "--endpoint", endpoint]);
    ls(&down).code(5).says("refused");
    ls(&format!("{down},http://{}", store.address)).code(0);
    ls(&format!("https://{}", store.address))
        .code(2)
        .says("--tls");
    ls(&store.address).code(2).says("http://HOST:PORT");
}
