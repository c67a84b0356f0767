//! Compares the source's users, ACLs and login methods with what this cluster has or would accept. A link copies none of them.

use crate::context::MirrorContext;
use crate::error::{MirrorError, Result};
use crate::source::Source;
use crate::sync::finding;
use logd_base::access::{self, Kind, Operation, Pattern, Permission, Users, shortened};
use logd_base::config::start::SaslMechanism;
use logd_client_core::error::AdminError;
use logd_client_core::{Acl, Admin, ErrorCode, raw};
use logd_proto::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult as SourceUser;
use logd_proto::rpc::mirror::Finding;
use logd_proto::scram::Mechanism;
use std::collections::BTreeSet;

const EXPORT: &str =
    "a link does not copy them: run `logctl export` on the source and `logctl apply` here";

/// A finding names this many users or tokens, and counts the others.
const NAMED_MAX: usize = 20;

pub(super) async fn check_security(context: &MirrorContext, source: &Source) -> Vec<Finding> {
    let (admin, mut findings) = (source.client.admin(), Vec::new());
    let mut report = |subject: &str, result: Result<Vec<String>>| {
        let messages = result.unwrap_or_else(|error| vec![format!("not examined: {error}")]);
        findings.extend(
            messages
                .iter()
                .map(|message| finding(false, subject, message)),
        );
    };
    report("ACLs", acl_findings(&admin).await);
    report(
        "quotas",
        admin
            .describe_quotas()
            .await
            .map(|quotas| to_export(quotas.len()))
            .map_err(Into::into),
    );
    report("SCRAM users", user_findings(context, source).await);
    report("delegation tokens", token_findings(source).await);
    report("logins", login_findings(&admin).await.map_err(Into::into));
    findings
}

fn to_export(count: usize) -> Vec<String> {
    Vec::from_iter((count > 0).then(|| format!("the source has {count}; {EXPORT}")))
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, others @ [_, ..])) => {
            format!("{} and {} more", named.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}

async fn acl_findings(admin: &Admin) -> Result<Vec<String>> {
    let mut omitted = Vec::new();
    let acls = match raw::describe_acls(admin, &mut omitted).await {
        Err(error) if error.kafka_code() == Some(ErrorCode::SecurityDisabled) => Vec::new(),
        result => result?,
    };
    let mut messages = to_export(acls.len());
    messages.extend(
        omitted
            .iter()
            .map(|acl| format!("logd has no equivalent of {acl}")),
    );
    messages.extend(acls.iter().filter_map(refusal));
    Ok(messages)
}

/// Applies the check of CreateAcls.
fn refusal(acl: &Acl) -> Option<String> {
    let local = access::Acl {
        kind: Kind::from_code(acl.kind as i8)?,
        name: acl.name.clone(),
        pattern: if acl.is_prefix {
            Pattern::Prefixed
        } else {
            Pattern::Literal
        },
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: Operation::from_code(acl.operation as i8)?,
        permission: if acl.allowed {
            Permission::Allow
        } else {
            Permission::Deny
        },
    };
    let why = local.check().err()?;
    Some(format!(
        "logd would refuse the ACL that {} {:?} {} on {} {:?}: {why}",
        if acl.allowed { "allows" } else { "denies" },
        shortened(&acl.principal),
        acl.operation.name(),
        acl.kind.name(),
        shortened(&acl.pattern())
    ))
}

async fn user_findings(context: &MirrorContext, source: &Source) -> Result<Vec<String>> {
    let response = source.open_any().await?.scram_users().await?;
    if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        return Err(MirrorError::retriable(
            "allow the link's user Describe on the source's cluster",
        ));
    }
    MirrorError::check(response.error_code)?;
    // A user that is not found was just deleted, or has only quotas.
    let mut users = response.results;
    users.retain(|user| user.error_code != ErrorCode::ResourceNotFound.code());
    users
        .iter()
        .try_for_each(|user| MirrorError::check(user.error_code))?;
    Ok(compare_users(&users, &context.cluster.view().users))
}

fn compare_users(source: &[SourceUser], local: &Users) -> Vec<String> {
    let described = |iterations: &dyn Fn(Mechanism) -> Option<i64>| {
        let each = Mechanism::ALL
            .iter()
            .filter_map(|m| Some(format!("{} with {}", m.name(), iterations(*m)?)));
        Vec::from_iter(each).join(" and ")
    };
    let (mut missing, mut different, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
    for user in source {
        let name = user.user.as_str();
        let there = described(&|m| {
            Some(
                user.credential_infos
                    .iter()
                    .find(|info| info.mechanism == m.code())?
                    .iterations
                    .into(),
            )
        });
        let here = described(&|m| Some(local.keys(name, m)?.iterations.into()));
        names.insert(name);
        if !local.has(name) {
            missing.push(format!("{:?}", shortened(name)));
        } else if there != here {
            different.push(format!(
                "{:?} ({there} there, {here} here)",
                shortened(name)
            ));
        }
    }
    let only_here = local.iter().filter(|(name, _)| !names.contains(name));
    let only_here = only_here
        .map(|(name, _)| format!("{:?}", shortened(name)))
        .collect();
    missing.sort();
    different.sort();
    let same = source.len() - missing.len() - different.len();
    let groups = [
        (
            "missing here",
            missing,
            "copy them with `logctl user import`",
        ),
        (
            "other mechanisms or iterations here",
            different,
            "replace them with `logctl user import --overwrite`",
        ),
        (
            "only here",
            only_here,
            "delete those that the source has deleted",
        ),
    ];
    let groups = groups.iter().filter(|(_, names, _)| !names.is_empty());
    let messages =
        groups.map(|(what, names, advice)| format!("{what}: {}; {advice}", listed(names)));
    let same = (same > 0).then(|| {
        format!(
            "mechanisms and iterations match for {same} of the source's {}; only `logctl user import` can compare the passwords",
            source.len()
        )
    });
    messages.chain(same).collect()
}

async fn token_findings(source: &Source) -> Result<Vec<String>> {
    const ADVICE: &str = "logd has none, so their applications need Kerberos or SCRAM";
    let Some(response) = source.open_any().await?.delegation_tokens().await? else {
        return Ok(Vec::new());
    };
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::DelegationTokenAuthDisabled => return Ok(Vec::new()),
        ErrorCode::DelegationTokenRequestNotAllowed => {
            return Err(MirrorError::retriable(
                "the source lists them only for a link that logs in",
            ));
        }
        _ => MirrorError::check(response.error_code)?,
    }
    let tokens = response.tokens.iter().map(|token| {
        format!(
            "{:?} of {:?}",
            shortened(&token.token_id),
            shortened(&token.principal_name)
        )
    });
    // Kafka silently omits the tokens that a user may not describe.
    let visible = match &Vec::from_iter(tokens)[..] {
        [] => "none, which may be for lack of Describe on them".to_owned(),
        tokens => listed(tokens),
    };
    Ok(vec![format!(
        "the source issues them, and the link's user sees {visible}; {ADVICE}"
    )])
}

async fn login_findings(admin: &Admin) -> Result<Vec<String>, AdminError> {
    let broker = admin
        .describe_cluster()
        .await?
        .brokers
        .first()
        .map(|broker| broker.id);
    let settings = admin.describe_broker_configs(broker).await?;
    let value = |name: &str| {
        settings
            .iter()
            .find(|setting| setting.name == name)?
            .value
            .as_deref()
    };
    let list = |name: &str| {
        value(name)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
    };
    let mut messages = Vec::new();
    // Kafka enables GSSAPI by default, which matters only on a listener with SASL.
    for (listener, _) in list("listeners").filter_map(|listener| listener.split_once("://")) {
        let mut protocols =
            list("listener.security.protocol.map").filter_map(|pair| pair.split_once(':'));
        let protocol = protocols
            .find(|(name, _)| name.eq_ignore_ascii_case(listener))
            .map_or(listener, |(_, protocol)| protocol);
        let own = format!(
            "listener.name.{}.sasl.enabled.mechanisms",
            listener.to_lowercase()
        );
        let mechanisms = list(if value(&own).is_some() {
            &own
        } else {
            "sasl.enabled.mechanisms"
        });
        for mechanism in mechanisms.filter(|_| protocol.starts_with("SASL")) {
            messages.push(match SaslMechanism::from_name(mechanism).is_some() {
                true => format!("listener {listener} offers {mechanism}: enable it here too"),
                false => {
                    format!("listener {listener} offers {mechanism}, which logd does not support")
                }
            });
        }
    }
    Ok(messages)
}
