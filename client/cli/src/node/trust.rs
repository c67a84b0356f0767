//! `logctl node trust`.

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct Options {
    /// Broker id
    #[arg(value_name = "ID")]
    id: i32,
    /// A name in the new certificate, such as logd://broker/kafka-2 [default: the next identity that the broker
    /// presents]
    #[arg(long, value_name = "NAME")]
    identity: Option<String>,
}

#[derive(Debug, Serialize)]
struct TrustedIdentity {
    node_id: i32,
    identity: Option<String>,
}

impl Printable for TrustedIdentity {
    fn table(&self) -> String {
        let mut table = Table::new(&[">NODE", "IDENTITY"]);
        let next = || "the next one presented".to_owned();
        table.row([
            self.node_id.to_string(),
            self.identity.clone().unwrap_or_else(next),
        ]);
        table.render()
    }
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let (node_id, identity) = (options.id, options.identity);
    let request = api::TrustBrokerRequest {
        node_id,
        identity: identity.clone().unwrap_or_default(),
    };
    let what = format!("certificate of node {node_id}");
    let call = operator.call_admin(&what, |mut client| async move {
        client.trust_broker(request).await
    });
    call.await?;
    context.out.show(&TrustedIdentity { node_id, identity })?;
    Ok(Exit::Done)
}
