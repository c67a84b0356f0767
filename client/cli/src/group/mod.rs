//! `logctl group`: lists, describes and deletes consumer groups, shows their lag and resets their
//! offsets. Each subcommand has its own module, and this one holds their shared helpers.
//!
//! A change that is interrupted reports that it may still have been applied.

mod config;
mod delete;
mod delete_offsets;
mod describe;
mod lag;
mod list;
mod partition_filter;
mod query;
mod seek;
mod time_lag;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logd_client_core::error::AdminError;
use logd_client_core::{Admin, ErrorCode, GroupDescription};

use crate::interrupt;

/// The maximum number of members named in an error.
const MEMBERS_MAX: usize = 5;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List consumer groups
    #[command(visible_alias = "ls")]
    List(list::Options),
    /// Show members, committed offsets and lag
    #[command(visible_alias = "desc")]
    Describe(describe::Options),
    /// Show consumer lag, with an optional threshold for scripts
    Lag(lag::Options),
    /// Reset a group's committed offsets; a dry run unless --execute is given
    #[command(visible_alias = "reset-offsets")]
    Seek(seek::Options),
    /// Delete groups with their committed offsets
    #[command(visible_alias = "rm")]
    Delete(delete::Options),
    /// Delete a group's committed offsets for some topics or partitions
    DeleteOffsets(delete_offsets::Options),
    /// Show or change a group's settings, such as a share group's dead-letter topic
    Config(config::Options),
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    match action {
        Action::List(options) => list::run(context, options).await,
        Action::Describe(options) => describe::run(context, options).await,
        Action::Lag(options) => lag::run(context, options).await,
        Action::Seek(options) => seek::run(context, options).await,
        Action::Delete(options) => delete::run(context, options).await,
        Action::Config(options) => config::run(context, options).await,
        Action::DeleteOffsets(options) => delete_offsets::run(context, options).await,
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Returns a failure if the group has members. They would continue from their own positions and
/// commit those.
fn in_use_failure(group: &GroupDescription) -> Option<Failure> {
    if matches!(group.state.as_str(), "Empty" | "Dead") {
        return None;
    }
    let members = group.members.iter().take(MEMBERS_MAX).map(|member| {
        let (client, host) = (member.client_id.escape_debug(), member.host.escape_debug());
        format!("{client} at {}", host.to_string().trim_start_matches('/'))
    });
    let named = members.collect::<Vec<_>>().join(", ");
    let members_text = match group.members.len() {
        0 => "members are joining".to_owned(),
        all @ ..=MEMBERS_MAX => format!("{}: {named}", count(all as u64, "member")),
        all => format!("{all} members: {named} and {} more", all - MEMBERS_MAX),
    };
    let failure = Failure::new(
        Exit::Failed,
        format!("group {:?} is in use, {members_text}", group.id),
    );
    Some(
        failure.hint(
            "stop the consumers first; a crashed member is removed after its session timeout",
        ),
    )
}

/// Explains a change that the broker rejected. A member may have joined since the group was
/// described.
async fn explain_rejection(admin: &Admin, id: &str, error: AdminError) -> Failure {
    match error.kafka_code() {
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::RebalanceInProgress,
        ) => {}
        _ => return error.into(),
    }
    let now = admin.describe_group(id).await;
    let in_use_failure = now.ok().and_then(|now| in_use_failure(&now));
    in_use_failure.unwrap_or_else(|| error.into())
}

/// Waits for a change. If it is interrupted or gets no response, the failure says that it may have
/// been applied.
async fn await_change(
    interrupted: impl Future<Output = Exit>,
    group: &str,
    change: impl Future<Output = Result<(), AdminError>>,
) -> Result<Result<(), AdminError>, Failure> {
    let describe_command = format!("logctl group describe {group}");
    let change = async {
        match change.await {
            Err(AdminError::Request(error)) if error.is_unreachable() => {
                let hint = format!(
                    "the change may still have been applied; `{describe_command}` shows it"
                );
                Err(Failure::from(error).hint(hint))
            }
            changed => Ok(changed),
        }
    };
    interrupt::run_unless_interrupted(
        interrupted,
        &format!("group {group:?}"),
        &describe_command,
        change,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_client_core::GroupMember;
    use logd_client_core::error::RequestError;

    fn group(state: &str, members: usize) -> GroupDescription {
        let member = |number| {
            let mut member = GroupMember::default();
            member.id = format!("m{number}");
            member.client_id = format!("app\u{1b}{number}");
            member.host = "/10.0.0.1".into();
            member
        };
        let mut group = GroupDescription::default();
        group.id = "readers".into();
        group.state = state.into();
        group.members = (0..members).map(member).collect();
        group
    }

    fn in_use_message(group: &GroupDescription) -> String {
        match in_use_failure(group) {
            Some(Failure::Reported { message, .. }) => message,
            other => panic!("it is in use: {other:?}"),
        }
    }

    #[tokio::test]
    async fn a_change_that_is_interrupted_or_not_answered_may_have_happened() {
        let never = std::future::pending();
        let interrupted = await_change(async { Exit::Interrupted }, "g", never).await;
        let lost = RequestError::NoBroker { tried: Vec::new() };
        let lost = async { Err(AdminError::Request(lost)) };
        let lost = await_change(std::future::pending(), "g", lost).await;
        for (ended, expected) in [(interrupted, Exit::Interrupted), (lost, Exit::Unreachable)] {
            let Err(Failure::Reported { exit, hint, .. }) = ended else {
                panic!("it is said: {ended:?}");
            };
            assert_eq!(exit, expected);
            assert!(hint.unwrap().contains("`logctl group describe g` shows it"));
        }
    }

    #[test]
    fn members_are_named_escaped_and_up_to_a_limit() {
        assert!(in_use_failure(&group("Empty", 0)).is_none());
        assert!(in_use_failure(&group("Dead", 0)).is_none());
        let one = in_use_message(&group("Stable", 1));
        assert_eq!(
            one,
            "group \"readers\" is in use, 1 member: app\\u{1b}0 at 10.0.0.1"
        );
        assert!(
            in_use_message(&group("Stable", 7)).ends_with("app\\u{1b}4 at 10.0.0.1 and 2 more")
        );
        assert!(in_use_message(&group("PreparingRebalance", 0)).ends_with("members are joining"));
    }
}
