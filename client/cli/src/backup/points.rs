//! `logctl backup points`.

use clap::{Args, builder::NonEmptyStringValueParser};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count, escaped, json_fields, or_dash};
use logd_client_tools::inspect::times;
use logd_proto::rpc::backup as api;
use serde::{Serialize, Serializer};

use super::BUCKET_TIMEOUT;
use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct Options {
    /// The topic's name or ID in the backup [default: the whole cluster]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// The backup's URL, as for a restore
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Only points up to this time, such as -1h or 2026-12-17T10:00:00Z
    #[arg(long, value_name = "TIME", value_parser = times::milliseconds, allow_hyphen_values = true)]
    until: Option<i64>,
    /// Only so many of the newest points
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

struct RestorePoints(api::ListRestorePointsResponse);

impl Serialize for RestorePoints {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let points = self.0.points.iter().map(|point| {
            let mut json =
                json_fields!(point; time_ms, partition, start_offset, end_offset, bytes, error);
            json["time"] = times::utc(point.time_ms).into();
            json
        });
        let mut json = json_fields!(self.0; url, omitted);
        json["points"] = points.collect();
        json.serialize(serializer)
    }
}

impl Printable for RestorePoints {
    fn table(&self) -> String {
        let mut table = Table::new(&["TIME", ">PARTITION", ">START", ">END", ">SIZE"]);
        for point in &self.0.points {
            let has_offsets = point.partition.is_some() && point.error.is_empty();
            table.row([
                times::format_local(point.time_ms),
                or_dash(point.partition),
                or_dash(has_offsets.then_some(point.start_offset)),
                or_dash(has_offsets.then_some(point.end_offset)),
                HumanBytes(point.bytes).to_string(),
            ]);
        }
        table.render()
    }
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let request = api::ListRestorePointsRequest {
        from: options.from.unwrap_or_default(),
        topic: options.topic.unwrap_or_default(),
        until_ms: options.until,
        limit: options.limit,
    };
    let timeout = Some(context.timeout_or(BUCKET_TIMEOUT));
    let response = operator.call_backup("backup points", timeout, |mut client| async move {
        client.list_restore_points(request).await
    });
    let points = RestorePoints(response.await?);
    context.out.note(&format!("in {}", escaped(&points.0.url)));
    context.out.show(&points)?;
    for point in points
        .0
        .points
        .iter()
        .filter(|point| !point.error.is_empty())
    {
        context.out.warn(&escaped(&point.error));
    }
    if points.0.omitted > 0 {
        context.out.note(&format!(
            "{} not shown; use --until or --limit",
            count(points.0.omitted, "older point")
        ));
    }
    Ok(Exit::Done)
}
