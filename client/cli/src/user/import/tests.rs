use super::files::Input;

const KEY: &str = "c2VjcmV0";

/// Each user with the iterations of its credentials, which tell them apart.
fn read(files: &[&str]) -> Result<String, String> {
    let mut input = Input::default();
    let read = files
        .iter()
        .try_for_each(|file| input.read_file(&mut file.as_bytes()));
    let users = read
        .and_then(|()| input.finish())
        .inspect_err(|why| assert!(!why.contains(KEY), "{why}"))?;
    let users = users.into_users().into_iter();
    Ok(users
        .map(|user| {
            format!(
                "{}{:?}",
                user.name,
                Vec::from_iter(user.credentials.iter().map(|c| c.iterations))
            )
        })
        .collect())
}

fn record(kind: &str, data: &str) -> String {
    format!(r#"payload: {{"type":"{kind}_RECORD","version":0,"data":{{{data}}}}}"#)
}

fn set(user: &str, mechanism: u8, iterations: u32) -> String {
    let keys = format!(
        r#""salt":"{KEY}","storedKey":"{KEY}","serverKey":"{KEY}","iterations":{iterations}"#
    );
    record(
        "USER_SCRAM_CREDENTIAL",
        &format!(r#""name":"{user}","mechanism":{mechanism},{keys}"#),
    )
}

fn remove(user: &str, mechanism: u8) -> String {
    record(
        "REMOVE_USER_SCRAM_CREDENTIAL",
        &format!(r#""name":"{user}","mechanism":{mechanism}"#),
    )
}

fn batch(start: usize, is_control: bool, records: &[String]) -> String {
    let header = format!(
        "baseOffset: {start} lastOffset: {} isControl: {is_control} isvalid: true\n",
        start + records.len() - 1
    );
    let lines = (start..).zip(records).map(|(offset, record)| {
        format!("| offset: {offset} CreateTime: 1 headerKeys: [] {record}\n")
    });
    [header].into_iter().chain(lines).collect()
}

fn log(start: usize, records: &[String]) -> String {
    format!(
        "Dumping {start}.log\nLog starting offset: {start}\n{}",
        batch(start, false, records)
    )
}

fn snapshot(end: usize, records: &[String]) -> String {
    let footer = batch(records.len(), true, &["SnapshotFooter {}".into()]);
    format!(
        "Dumping {end}.checkpoint\nSnapshot end offset: {end}, epoch: 1\n{}{footer}",
        batch(0, false, records)
    )
}

#[test]
fn the_newest_snapshot_and_the_log_after_it_count_in_any_order() {
    let mut files = [
        snapshot(0, &[set("bootstrap", 1, 1)]),
        log(0, &[set("early", 1, 1)]),
        snapshot(1, &[set("early", 1, 1)]),
        snapshot(11, &[set("app", 1, 2), set("app", 2, 3), set("late", 1, 4)]),
        log(10, &[set("late", 1, 4), set("app", 2, 5)]),
        log(12, &[remove("late", 1), remove("app", 1)]),
    ];
    for _ in 0..files.len() {
        files.rotate_left(1);
        assert_eq!(
            read(&files.each_ref().map(String::as_str)).unwrap(),
            "app[5]bootstrap[]early[]late[]"
        );
    }
}

#[test]
fn only_transactions_that_ended_count() {
    let [begin, end, abort] =
        ["BEGIN", "END", "ABORT"].map(|kind| record(&format!("{kind}_TRANSACTION"), ""));
    let records = [
        begin.clone(),
        set("a", 1, 1),
        abort,
        begin.clone(),
        set("b", 1, 2),
        end,
        begin,
        set("c", 1, 3),
    ];
    assert_eq!(read(&[&log(0, &records)]).unwrap(), "a[]b[2]c[]");
}

#[test]
fn a_dump_that_could_lack_a_deletion_is_refused() {
    let (first, deletion) = (snapshot(5, &[set("app", 1, 1)]), [remove("app", 1)]);
    let whole = first.clone() + &log(5, &deletion);
    for (dump, expected) in [
        (first.clone(), "the log from offset 5 is missing"),
        (log(5, &deletion), "offsets 0 to 4 are missing"),
        (first + &log(7, &deletion), "offsets 5 to 6 are missing"),
        (whole.repeat(2), "offset 5 is given twice"),
        (whole.clone() + "Dumping 6.log\n", "truncated"),
        (whole.trim_end().to_owned(), "truncated"),
        (
            whole.clone() + "Found 9 invalid bytes at the end of 5.log\n",
            "could not read",
        ),
        (
            whole.replace("isvalid: true", "isvalid: false"),
            "could not read",
        ),
        (
            whole.replace(&deletion[0], "payload: Error at 5, skipping"),
            "could not read",
        ),
        (
            whole.replace(&deletion[0], ""),
            "--cluster-metadata-decoder",
        ),
        (
            log(0, &[set("app", 3, 1)]),
            "line 4: its SCRAM record is malformed",
        ),
        (set("app", 1, 1) + "\n", "unknown form"),
        (log(0, &[record("NO_OP", "")]), "no SCRAM credentials"),
        (String::new(), "neither"),
    ] {
        let why = read(&[&dump]).unwrap_err();
        assert!(why.contains(expected), "{expected}: {why}");
    }
    for line in whole.lines().filter(|line| !line.starts_with("Dumping")) {
        assert!(
            read(&[&whole.replacen(line, "", 1)]).is_err(),
            "without {line}"
        );
    }
}

#[test]
fn zookeepers_users_are_read_in_each_form() {
    let keys = format!("salt={KEY},stored_key={KEY},server_key={KEY},iterations=");
    let node = format!(r#"{{"version":1,"config":{{"SCRAM-SHA-512":"{keys}3"}}}}"#);
    let file = format!(
        "Warning: deprecated\nConfigs for user-principal 'a' are b' are SCRAM-SHA-512={keys}2,producer_byte_rate=5,SCRAM-SHA-256={keys}1\r\n\
         Configs for user-principal 'deleted' are \n/config/users/b%C3%BC%2B {node}\n/kafka/config/users/c\nConnecting\n{node}\n/config/users/d null\n"
    );
    assert_eq!(read(&[&file]).unwrap(), "a' are b[1, 2]bü+[3]c[3]");
    for (more, expected) in [
        ("/config/users/c null", "twice"),
        ("/config/users/e", "not followed by its data"),
        (
            "Configs for user-principal 'e' are SCRAM-SHA-512=null",
            "malformed",
        ),
        (&node, "unknown form"),
        (&log(0, &[set("app", 1, 1)]), "the only file"),
    ] {
        let why = read(&[&format!("{file}{more}\n")]).unwrap_err();
        assert!(why.contains(expected), "{expected}: {why}");
    }
}
