//! `logctl lock`: the command's environment and exit code, and that it stops before its lock passes on.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::{CommandOutput, DEADLINE};

pub const LISTEN: (&str, &str) = ("zookeeper.listen", "127.0.0.1:0");

/// Ignores SIGTERM, leaves a descendant in another session, and prints the pids of the supervisor, of itself and of
/// that descendant.
const STUBBORN: &str = "trap '' TERM; (setsid sleep 600 & echo $PPID $$ $!); exec sleep 600";

/// A `logctl` that runs while the test reads its output. It is killed if the test fails.
pub struct Running {
    child: Option<Child>,
    stdout: BufReader<ChildStdout>,
}

impl Running {
    pub fn new(mut child: Child) -> Running {
        Running {
            stdout: BufReader::new(child.stdout.take().expect("piped stdout")),
            child: Some(child),
        }
    }

    pub fn child(&mut self) -> &mut Child {
        self.child.as_mut().expect("a process")
    }

    pub fn line(&mut self) -> String {
        let mut line = String::new();
        if self.stdout.read_line(&mut line).expect("a line") == 0 {
            panic!("no output: {:#?}", self.end());
        }
        line.trim_end().to_owned()
    }

    fn signal(&mut self, signal: Signal) {
        kill_process(Pid::from_child(self.child()), signal).expect("a process");
    }

    pub fn end(&mut self) -> CommandOutput {
        CommandOutput::wait(self.child.take().expect("a process"), &[])
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().ok();
            child.wait().ok();
        }
    }
}

fn hold(broker: &Broker, ttl: &str, script: &str) -> Running {
    Running::new(broker.spawn(&["lock", "run", "job", "--ttl", ttl, "--", "sh", "-c", script]))
}

/// Takes the lock, and checks under it that the previous holder's processes are gone.
fn assert_stopped_before_next_holder(broker: &Broker, pids: &str) {
    let script = format!("for pid in {pids}; do test ! -e /proc/$pid || exit 1; done");
    broker
        .run(&[
            "lock", "run", "job", "--wait", "3m", "--", "sh", "-c", &script,
        ])
        .code(0);
}

fn supervisor_and_command(holder: &mut Running) -> (Pid, String) {
    let line = holder.line();
    let (supervisor, command) = line.split_once(' ').expect("pids");
    let supervisor = Pid::from_raw(supervisor.parse().expect("a pid"));
    (supervisor.expect("a pid"), command.to_owned())
}

#[test]
fn the_command_gets_stdin_and_a_growing_token_and_decides_the_exit_code() {
    let broker = Broker::with(&[LISTEN]);
    let run =
        |script, stdin| broker.run_with(&["lock", "run", "job", "--", "sh", "-c", script], stdin);
    run("cat; echo $LOGD_LOCK; exit 7", "input\n")
        .code(7)
        .out("input\njob\n");
    run("kill -KILL $$", "").code(137);
    let token = || {
        run("echo $LOGD_LOCK_TOKEN", "")
            .code(0)
            .json()
            .as_i64()
            .expect("a token")
    };
    assert!(token() < token());
    broker
        .run(&["lock", "run", "job", "--", "/no/such/program"])
        .code(127)
        .says("cannot run");
    broker.run(&["lock", "run", "job", "--", "/"]).code(126);
    broker
        .run(&["lock", "run", "a/b", "--", "true"])
        .code(2)
        .says("without slashes");
    broker
        .run(&["lock", "run", "job", "--ttl", "1h", "--", "true"])
        .code(0)
        .says("a TTL of 40s");
    broker
        .run(&["lock", "list", "-o", "json"])
        .code(0)
        .out("[]\n");
    broker.run(&["lock", "show", "job"]).code(3);
}

#[test]
fn a_held_lock_is_shown_and_refused_and_signals_reach_the_command() {
    let broker = Broker::with(&[LISTEN]);
    let script = "trap 'echo usr1' USR1; trap 'exit 9' TERM; echo $LOGD_LOCK_TOKEN; while :; do sleep 600 & wait; done";
    let mut holder = hold(&broker, "40s", script);
    let token = holder.line();
    broker
        .run(&["lock", "run", "job", "--no-wait", "--", "echo"])
        .code(75)
        .out("")
        .says("is held by \"sh on");
    broker
        .run(&["lock", "run", "/locks/job", "--wait", "100ms", "--", "echo"])
        .code(75)
        .out("");
    let listed = broker.run(&["lock", "list", "-o", "json"]).code(0).json();
    assert_eq!(
        listed[0],
        broker
            .run(&["lock", "show", "job", "-o", "json"])
            .code(0)
            .json()
    );
    assert_eq!(listed[0]["holder"]["token"].to_string(), token);
    assert_eq!(listed[0]["waiting"], serde_json::json!([]));
    holder.signal(Signal::USR1);
    assert_eq!(holder.line(), "usr1");
    holder.signal(Signal::TERM);
    holder.end().code(9);
}

#[test]
fn processes_that_outlive_the_command_stop_before_the_lock_is_released() {
    let broker = Broker::with(&[LISTEN]);
    let mut holder = hold(&broker, "10s", "trap '' TERM; setsid sleep 600 & echo $!");
    assert_stopped_before_next_holder(&broker, &holder.line());
    holder.end().code(0);
}

#[test]
fn the_command_stops_in_time_when_logctl_is_killed() {
    let broker = Broker::with(&[LISTEN]);
    let mut holder = hold(&broker, "10s", STUBBORN);
    let (_, pids) = supervisor_and_command(&mut holder);
    holder.signal(Signal::KILL);
    assert_stopped_before_next_holder(&broker, &pids);
}

#[test]
fn the_command_stops_in_time_when_logctl_is_paused_beyond_its_session() {
    let broker = Broker::with(&[LISTEN]);
    let mut holder = hold(&broker, "20s", STUBBORN);
    let (_, pids) = supervisor_and_command(&mut holder);
    holder.signal(Signal::STOP);
    assert_stopped_before_next_holder(&broker, &pids);
    holder.signal(Signal::CONT);
    holder.end().code(76).says("was lost");
}

#[test]
fn the_command_stops_when_the_supervisor_is_killed() {
    let broker = Broker::with(&[LISTEN]);
    let mut holder = hold(&broker, "40s", STUBBORN);
    let (supervisor, pids) = supervisor_and_command(&mut holder);
    kill_process(supervisor, Signal::KILL).expect("a process");
    assert_stopped_before_next_holder(&broker, &pids);
    holder.end().code(1).says("supervisor");
}

#[test]
fn the_command_is_killed_without_grace_when_its_node_is_deleted() {
    let broker = Broker::with(&[LISTEN]);
    // This command exits with a message seven seconds into the grace period of eight.
    let mut holder = hold(
        &broker,
        "40s",
        "trap 'sleep 7; echo survived; exit' TERM; echo $PPID; sleep 600 & wait",
    );
    let supervisor = std::fs::read(format!("/proc/{}/cmdline", holder.line()));
    assert_eq!(
        supervisor.expect("a process"),
        b"lock-supervisor\0",
        "`pkill -f` must not match it"
    );
    broker.run(&["tree", "delete", "-ry", "/locks/job"]).code(0);
    assert_eq!(
        holder
            .stdout
            .read_line(&mut String::new())
            .expect("the end"),
        0
    );
    holder.end().code(76).says("deleted its node");
}

#[test]
fn break_asks_the_holder_first_and_then_deletes_its_node() {
    let broker = Broker::with(&[LISTEN]);
    let mut holder = hold(&broker, "40s", "echo $$; exec sleep 600");
    holder.line();
    broker.run(&["lock", "break", "job"]).code(2).says("--yes");
    let status = |grace| {
        let broken = broker.run(&[
            "lock", "break", "job", "--yes", "--grace", grace, "-o", "json",
        ]);
        broken.code(0).json()["status"].clone()
    };
    assert_eq!(status("3m"), "released");
    holder.end().code(76).says("revoked");

    let mut holder = hold(&broker, "40s", "echo $$; exec sleep 600");
    holder.line();
    holder.signal(Signal::STOP);
    assert_eq!(status("100ms"), "deleted");
    broker.run(&["lock", "show", "job"]).code(3);
    holder.signal(Signal::CONT);
    holder.end().code(76);
}

/// One of the three kills is that of the tree's leader, and one that of the holder's broker.
#[test]
fn a_password_user_keeps_a_lock_while_each_broker_is_killed_and_restarted() {
    let cluster = Cluster::new();
    let up = cluster
        .up(&["--secure", "--zookeeper", "-o", "json"])
        .code(0)
        .json();
    let export = up["next"][0].as_str().expect("a line to try");
    let (_, certificates) = export.split_once(" LOGCTL_TLS=").expect("a directory");
    let admin =
        |line: &[&str]| cluster.run(&[&["--tls", certificates, "--timeout", "1m"], line].concat());
    let password = cluster.folder.path().join("password");
    std::fs::write(&password, "a password\n").expect("a file");
    let password = password.to_str().expect("UTF-8");
    admin(&["user", "set", "ann", "--new-password-file", password]).code(0);
    admin(&["acl", "allow", "User:ann", "--tree", "/locks"]).code(0);
    let authority = format!("{certificates}/ca.crt");
    let login = [
        "--tls",
        &authority,
        "--user",
        "ann",
        "--password-file",
        password,
        "--timeout",
        "1m",
    ];
    let ann = |line: &[&str]| Running::new(cluster.spawn(&[&login, line].concat()));
    ann(&["tree", "set", "/other", "x"])
        .end()
        .code(1)
        .says("not authorized");

    let script = "trap 'exit 9' TERM; echo $LOGD_LOCK_TOKEN; sleep 600 & wait";
    let mut holder = ann(&[
        "lock", "run", "job", "--ttl", "40s", "--", "sh", "-c", script,
    ]);
    let token: i64 = holder.line().parse().expect("a token");
    let mut waiter = ann(&[
        "lock",
        "run",
        "job",
        "--",
        "sh",
        "-c",
        "echo $LOGD_LOCK_TOKEN",
    ]);
    let show = || admin(&["lock", "show", "job", "-o", "json"]).code(0).json();
    let deadline = Instant::now() + DEADLINE;
    while show()["waiting"][0].is_null() {
        assert!(
            Instant::now() < deadline,
            "the second contender never arrived"
        );
    }
    let before = show();
    for broker in ["1", "2", "3"] {
        cluster.dev(&["kill", broker]).code(0);
        assert_eq!(show(), before);
        cluster.dev(&["start", broker]).code(0);
    }
    holder.signal(Signal::TERM);
    holder.end().code(9);
    assert!(waiter.line().parse::<i64>().expect("a token") > token);
    waiter.end().code(0);
}
