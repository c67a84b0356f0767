//! `logctl backup skip-damaged` and `logctl backup acknowledge`.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{escaped, json_fields};
use logd_proto::rpc::backup as api;

use super::{Scope, abridged};
use crate::operator::OperatorClient;

pub(super) async fn skip_damaged(
    context: &Context,
    operator: &mut OperatorClient,
    scope: Scope,
) -> Result<Exit, Failure> {
    let topic = scope.topic.unwrap_or_default();
    let response = operator.call_backup("backup skip-damaged", None, |mut client| async move {
        client.skip_damaged(api::SkipDamagedRequest { topic }).await
    });
    let response = response.await?;
    let topics = escaped(&abridged(&response.topics));
    context.out.note(&format!(
        "restoring what is intact of {topics}; `logctl backup status` will name the lost offsets"
    ));
    context.out.show_json(&json_fields!(response; topics))?;
    Ok(Exit::Done)
}

pub(super) async fn acknowledge(
    context: &Context,
    operator: &mut OperatorClient,
    scope: Scope,
) -> Result<Exit, Failure> {
    let topic = scope.topic.unwrap_or_default();
    let response = operator.call_backup("backup acknowledge", None, |mut client| async move {
        client
            .acknowledge_losses(api::AcknowledgeLossesRequest { topic })
            .await
    });
    let response = response.await?;
    for loss in &response.losses {
        context.out.note(&format!("acknowledged {}", escaped(loss)));
    }
    if response.losses.is_empty() {
        context.out.note("no data loss is recorded");
    }
    context.out.show_json(&json_fields!(response; losses))?;
    Ok(Exit::Done)
}
