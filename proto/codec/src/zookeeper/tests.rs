//! Round trips, and seeded fuzzing with damaged and random frames.

use super::*;
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;

fn path() -> impl Strategy<Value = String> + Clone {
    "(/[a-zé]{0,5}){0,3}"
}

fn data() -> impl Strategy<Value = Option<Bytes>> {
    proptest::option::of(vec(any::<u8>(), 0..20).prop_map(Bytes::from))
}

fn acl() -> impl Strategy<Value = Vec<Acl>> {
    let entry = (0..32, path(), path()).prop_map(|(bits, scheme, id)| Acl {
        permissions: Permissions(bits),
        id: Id::new(scheme, id),
    });
    vec(entry, 0..3)
}

fn operation() -> impl Strategy<Value = Request> {
    (0..19, path(), data(), acl(), any::<i32>(), any::<bool>()).prop_map(
        |(kind, path, data, acl, version, watch)| {
            let create = |variant| {
                let (path, data, acl) = (path.clone(), data.clone(), acl.clone());
                Request::Create(Create {
                    path,
                    data,
                    acl,
                    mode: CreateMode(version),
                    variant,
                })
            };
            let watcher_type = WatcherType(version);
            match kind {
                0 => create(CreateVariant::Plain),
                1 => create(CreateVariant::WithStat),
                2 => create(CreateVariant::Container),
                3 => create(CreateVariant::Ttl {
                    ttl_ms: version.into(),
                }),
                4 => Request::Delete { path, version },
                5 => Request::SetData {
                    path,
                    data,
                    version,
                },
                6 => Request::SetAcl { path, acl, version },
                7 => Request::Check { path, version },
                8 => Request::Exists { path, watch },
                9 => Request::GetData { path, watch },
                10 => Request::GetChildren {
                    path,
                    watch,
                    with_stat: version > 0,
                },
                11 => Request::GetAcl { path },
                12 => Request::GetAllChildrenNumber { path },
                13 => Request::GetEphemerals { prefix: path },
                14 => Request::AddWatch {
                    path,
                    mode: AddWatchMode(version),
                },
                15 => Request::CheckWatches { path, watcher_type },
                16 => Request::RemoveWatches { path, watcher_type },
                17 => Request::Auth {
                    scheme: path,
                    credentials: data.unwrap_or_default(),
                },
                _ => Request::SetWatches(WatchLists {
                    relative_zxid: version.into(),
                    exists: vec![path.clone()],
                    persistent: watch.then_some(path).into_iter().collect(),
                    ..WatchLists::default()
                }),
            }
        },
    )
}

fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        4 => operation(),
        1 => vec(operation(), 0..4).prop_map(Request::Multi),
        1 => vec(operation(), 0..4).prop_map(Request::MultiRead),
    ]
}

fn reply() -> impl Strategy<Value = (i32, Reply)> {
    (0..9, path(), data(), acl(), any::<i64>()).prop_map(|(kind, path, data, acl, zxid)| {
        let stat = Stat {
            czxid: zxid,
            pzxid: !zxid,
            aversion: 7,
            ..Stat::default()
        };
        match kind {
            0 => (opcode::DELETE, Reply::Empty),
            1 => (opcode::CREATE, Reply::Path(path)),
            2 => (opcode::CREATE2, Reply::Created { path, stat }),
            3 => (opcode::SET_DATA, Reply::Stat(stat)),
            4 => (opcode::GET_DATA, Reply::Data { data, stat }),
            5 => (opcode::GET_ACL, Reply::Acl { acl, stat }),
            6 => (opcode::GET_CHILDREN, Reply::Names(vec![path])),
            7 => (
                opcode::GET_CHILDREN2,
                Reply::Children {
                    names: vec![path],
                    stat,
                },
            ),
            _ => (
                opcode::WHO_AM_I,
                Reply::Identities(vec![Id::new("ip", path)]),
            ),
        }
    })
}

fn frame(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    let frame = split_frame(&mut out, REQUEST_BYTES_MAX).unwrap().unwrap();
    assert!(out.is_empty());
    frame
}

/// Returns only if no decoder panics or allocates what a length announces.
fn decode_as_everything(bytes: &Bytes) {
    drop(Request::decode(bytes.clone()));
    drop(ConnectRequest::decode(bytes.clone()));
    drop(ConnectResponse::decode(bytes.clone()));
    drop(WatchEvent::decode(bytes.clone()));
    for opcode in (1..=22).chain(100..=107) {
        drop(Reply::decode(opcode, bytes.clone()));
    }
}

proptest! {
    #[test]
    fn a_request_round_trips_and_no_prefix_of_it_decodes(request in request(), xid in any::<i32>()) {
        let frame = frame(|out| request.encode(xid, out));
        prop_assert_eq!(Request::peek_header(&frame), Some((xid, request.opcode())));
        prop_assert_eq!(Request::decode(frame.clone()), Ok((xid, request)));
        for end in 0..frame.len() {
            prop_assert!(Request::decode(frame.slice(..end)).is_err());
        }
    }

    #[test]
    fn a_reply_round_trips_alone_and_in_a_multi((opcode, reply) in reply()) {
        let multi = Reply::Multi(vec![Ok((opcode, reply.clone())), Err(ErrorCode::NO_NODE)]);
        let header = ReplyHeader { xid: 3, zxid: 1 << 40, error: ErrorCode::OK };
        for (opcode, reply) in [(opcode, reply), (opcode::MULTI, multi)] {
            let (decoded, fields) = ReplyHeader::decode(frame(|out| header.encode(&reply, out))).unwrap();
            prop_assert_eq!((decoded, Reply::decode(opcode, fields)), (header, Ok(reply)));
        }
    }

    #[test]
    fn a_damaged_frame_is_refused_or_encodes_stably(request in request(), at in any::<usize>(), word in any::<i32>()) {
        let mut damaged = frame(|out| request.encode(1, out)).to_vec();
        let at = at % (damaged.len() - 3);
        damaged[at..at + 4].copy_from_slice(&word.to_be_bytes());
        let damaged = Bytes::from(damaged);
        decode_as_everything(&damaged);
        if let Ok((xid, decoded)) = Request::decode(damaged) {
            prop_assert_eq!(Request::decode(frame(|out| decoded.encode(xid, out))), Ok((xid, decoded)));
        }
    }

    #[test]
    fn random_words_never_panic(words in vec(prop_oneof![-2..24, 99..108, any::<i32>()], 0..24)) {
        decode_as_everything(&words.iter().flat_map(|word: &i32| word.to_be_bytes()).collect());
    }
}

#[test]
fn a_get_data_request_has_zookeepers_layout() {
    let request = Request::GetData {
        path: "/a".into(),
        watch: true,
    };
    let frame = frame(|out| request.encode(7, out));
    assert_eq!(frame, b"\0\0\0\x07\0\0\0\x04\0\0\0\x02/a\x01"[..]);
}

#[test]
fn a_handshake_round_trips_with_and_without_the_read_only_flag() {
    for read_only in [None, Some(true)] {
        let password = Bytes::from_static(b"sixteen bytes ok");
        let request = ConnectRequest {
            last_zxid_seen: 1,
            timeout_ms: 2,
            session_id: 3,
            password: password.clone(),
            read_only,
        };
        assert_eq!(
            ConnectRequest::decode(frame(|out| request.encode(out))),
            Ok(request.clone())
        );
        assert!(!format!("{request:?}").contains("sixteen"));
        let response = ConnectResponse {
            timeout_ms: 2,
            session_id: 3,
            password,
            read_only,
        };
        assert_eq!(
            ConnectResponse::decode(frame(|out| response.encode(out))),
            Ok(response)
        );
    }
}

#[test]
fn a_frame_length_is_checked_before_its_content_arrives() {
    for length in [-1, i32::MIN, 0x10_0000, i32::MAX] {
        let mut buffer = BytesMut::from(&length.to_be_bytes()[..]);
        assert!(split_frame(&mut buffer, REQUEST_BYTES_MAX).is_err());
    }
    let mut buffer = BytesMut::from(&b"\0\x0f\xff\xffpartial"[..]);
    assert_eq!(split_frame(&mut buffer, REQUEST_BYTES_MAX), Ok(None));
}

#[test]
fn paths_follow_zookeepers_rules() {
    for valid in ["/", "/a", "/a/.b/c.", "/...", "/é 世界"] {
        assert_eq!(validate_path(valid), Ok(()), "{valid}");
    }
    for invalid in [
        "",
        "a",
        "/a/",
        "//a",
        "/.",
        "/a/../b",
        "/\0",
        "/\u{85}",
        "/\u{fffd}",
        "/🦀",
    ] {
        assert!(validate_path(invalid).is_err(), "{invalid}");
    }
    assert_eq!(split_path("/"), None);
    assert_eq!(split_path("/a"), Some(("/", "a")));
    assert_eq!(split_path("/a/b"), Some(("/a", "b")));
}
