//! `logctl completion`, loaded and used in each shell.
//!
//! fish and zsh are not prerequisites of the build, so their tests run in `.ci/run shells`.

use std::process::{Command, Stdio};

use crate::command_output::CommandOutput;

/// What a shell prints after a script, which finds logctl in `$LOGCTL`.
fn printed(shell: &str, arguments: &[&str], script: &str) -> String {
    let child = Command::new(shell)
        .args(arguments)
        .arg(script)
        .env("LOGCTL", env!("CARGO_BIN_EXE_logctl"))
        .env("TERM", "dumb")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let child = child.unwrap_or_else(|error| {
        panic!(
            "{shell} is missing, so its completion is NOT tested ({error}): apt-get install {shell}"
        )
    });
    CommandOutput::wait(child, &[shell])
        .code(0)
        .err("")
        .out
        .clone()
}

#[test]
fn bash_completes() {
    let script = r#"
        export LOGCTL_OUTPUT=json
        [[ $("$LOGCTL" completion bash -o json) == '{'* ]] || exit 1
        source <("$LOGCTL" completion bash)
        complete -p logctl > /dev/null || exit 1
        COMP_WORDS=(logctl topic cr) COMP_CWORD=2
        _logctl logctl cr topic
        echo "${COMPREPLY[@]}"
    "#;
    let output = printed("bash", &["--norc", "--noprofile", "-c"], script);
    assert_eq!(output, "create\n");
}

#[test]
#[ignore = "needs fish; run by `.ci/run shells`"]
fn fish_completes() {
    let script = r#"
        $LOGCTL completion fish | source
        complete -C "logctl topic cr"
    "#;
    let output = printed("fish", &["--no-config", "-c"], script);
    assert!(output.starts_with("create\t"), "{output:?}");
}

/// zsh completes only in an interactive shell, so one zsh types into another. A shell function
/// prints the completed line.
#[test]
#[ignore = "needs zsh; run by `.ci/run shells`"]
fn zsh_completes() {
    let script = r#"
        zmodload zsh/zpty
        zpty typist zsh -f -i
        zpty -w typist 'autoload -Uz compinit && compinit -u -D && source <("$LOGCTL" completion zsh)'
        zpty -w typist 'logctl() { print "became:" "$@" }'
        zpty -w -n typist $'logctl topic cre\t\n'
        zpty -r -m typist line '*became: topic*'$'\n'
        print -r -- "$line"
    "#;
    let output = printed("zsh", &["-f", "-c"], script);
    assert!(output.contains("became: topic create"), "{output:?}");
}
