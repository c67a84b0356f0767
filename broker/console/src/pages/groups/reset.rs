//! Resets a group's offsets in two steps. The preview's form carries the planned offsets, so exactly those are
//! committed, however far the logs have grown since. If its fields were changed, they get a preview of their own.

use std::collections::{BTreeMap, BTreeSet};

use axum::Form;
use axum::response::Response;
use http::StatusCode;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use logd_client_core::error::AdminError;
use logd_client_core::{CommittedOffset, ErrorCode, OffsetAt, TopicInfo};
use logd_client_tools::inspect::destination::Destination;
use logd_client_tools::inspect::reset::{OffsetRange, PartitionReset, ResetTarget};
use logd_client_tools::inspect::{survey, times};
use serde::{Deserialize, Serialize};

use super::detail::{self, Group};
use crate::Viewer;
use crate::format::{self, Command};
use crate::listing::{Column, ListQuery};
use crate::pages::forms::{FormError, form_page};
use crate::render::{self, Notices, SOURCE_TIMEOUT, SourceError, values};

const COLUMNS: &[Column<PartitionReset>] = &[
    ("topic", |row| row.topic.as_str().into()),
    ("skipped", |row| row.skipped.into()),
    ("repeated", |row| row.repeated.into()),
];

type Committed = BTreeMap<(String, i32), i64>;

/// The form of either step. Only the second has a plan.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct ResetForm {
    to: String,
    topic: String,
    partition: String,
    plan: Option<String>,
    /// Whether the preview has partitions that cannot be reset, and whether the user resets the others nonetheless.
    is_partial: bool,
    allows_partial: bool,
}

impl ResetForm {
    fn from_query(query: &ListQuery) -> ResetForm {
        let field = |name| query.get(name).unwrap_or_default().trim().to_owned();
        ResetForm {
            to: field("to"),
            topic: field("topic"),
            partition: field("partition"),
            ..ResetForm::default()
        }
    }

    /// The query string of this form's preview.
    fn query(&self, group: &str) -> String {
        let fields = [
            ("to", self.to.trim()),
            ("topic", self.topic.trim()),
            ("partition", self.partition.trim()),
        ];
        let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
        form_urlencoded::Serializer::new(String::new())
            .append_pair("id", group)
            .extend_pairs(fields)
            .finish()
    }

    fn destination(&self) -> Result<Destination, FormError> {
        let now = Timestamp::now().to_zoned_datetime(TimeZone::UTC);
        let parsed = Destination::parse(&format::ungrouped(&self.to), &now);
        parsed.map_err(|why| self.invalid_position(&why))
    }

    fn invalid_position(&self, why: &str) -> FormError {
        FormError::invalid("to", format!("“{}” is not a position: {why}.", self.to))
    }

    /// A named topic counts with all its partitions; otherwise only those with a commit do.
    fn partitions(
        &self,
        topics: &[TopicInfo],
        committed: &Committed,
    ) -> Result<Vec<(String, i32)>, FormError> {
        let (name, partition) = (&self.topic, &self.partition);
        if name.is_empty() {
            return match partition.is_empty() {
                true => Ok(committed.keys().cloned().collect()),
                false => Err(FormError::invalid(
                    "topic",
                    "Enter the topic of this partition.",
                )),
            };
        }
        let topic = topics.iter().find(|topic| topic.name == *name);
        let topic = topic.ok_or_else(|| {
            FormError::invalid(
                "topic",
                format!("Topic “{name}” does not exist, or you may not describe it."),
            )
        })?;
        let indexes = topic.partitions.iter().map(|at| at.index);
        let indexes =
            indexes.filter(|index| partition.is_empty() || partition.parse() == Ok(*index));
        let partitions: Vec<_> = indexes.map(|index| (name.clone(), index)).collect();
        match partitions.is_empty() {
            true => Err(FormError::invalid(
                "partition",
                format!("Topic “{name}” has no partition “{partition}”."),
            )),
            false => Ok(partitions),
        }
    }

    fn command(&self, group: &str) -> Command {
        let to = match self.destination() {
            // logctl reads a time without an offset in its own zone.
            Ok(Destination::Time(at)) => times::utc(at).unwrap_or_else(|| self.to.clone()),
            Ok(_) => format::ungrouped(&self.to),
            Err(_) => {
                return Command::new("group seek")
                    .arg(group)
                    .option("--to", "start");
            }
        };
        let command = Command::new("group seek").arg(group).option("--to", to);
        let command = match (self.topic.as_str(), self.partition.as_str()) {
            ("", _) => command,
            (topic, "") => command.option("--topic", topic),
            (topic, partition) => command.option("--partition", format!("{topic}/{partition}")),
        };
        command.flag("--execute")
    }
}

/// `topic,partition,committed,new` for each partition, separated by spaces. Topic names contain neither separator.
fn encode_plan(rows: &[PartitionReset]) -> String {
    let moves = rows.iter().filter_map(|row| {
        let committed = row.committed_offset.unwrap_or(-1);
        Some(format!(
            "{},{},{committed},{}",
            row.topic, row.partition, row.new_offset?
        ))
    });
    moves.collect::<Vec<_>>().join(" ")
}

/// The offsets to commit, each with the committed offset that the preview showed.
fn decode_plan(plan: &str) -> Option<Vec<(CommittedOffset, i64)>> {
    let moves = plan.split(' ').map(|entry| {
        let [topic, partition, committed, new] = entry.split(',').collect::<Vec<_>>()[..] else {
            return None;
        };
        let commit = CommittedOffset {
            topic: topic.to_owned(),
            partition: partition.parse().ok()?,
            offset: new.parse().ok().filter(|offset| *offset >= 0)?,
            metadata: String::new(),
        };
        Some((commit, committed.parse().ok()?))
    });
    moves.collect()
}

fn by_partition(offsets: Vec<CommittedOffset>) -> Committed {
    offsets
        .into_iter()
        .map(|at| ((at.topic, at.partition), at.offset))
        .collect()
}

async fn plan(
    viewer: &Viewer,
    form: &ResetForm,
    topics: &[TopicInfo],
    committed: &Committed,
) -> Result<Vec<PartitionReset>, FormError> {
    let (destination, partitions) = (form.destination()?, form.partitions(topics, committed)?);
    let admin = viewer.client().admin();
    let (timed, time) = match destination {
        Destination::Time(at) => (&partitions[..], at),
        _ => (&[][..], 0),
    };
    // The end comes first, so that a record that arrives in between is not skipped.
    let mut found = [Committed::new(), Committed::new(), Committed::new()];
    let lookups = [
        (&partitions[..], OffsetAt::End),
        (&partitions[..], OffsetAt::Start),
        (timed, OffsetAt::Timestamp(time)),
    ];
    for (offsets, (partitions, at)) in found.iter_mut().zip(lookups) {
        for (key, result) in
            survey::offsets(&admin, topics, partitions, at, false, SOURCE_TIMEOUT).await
        {
            let offset = result.map_err(|error| {
                let text = format!(
                    "Could not plan the reset: {error}. Select a topic or partition that is online."
                );
                FormError::new(StatusCode::BAD_REQUEST, text)
            })?;
            offsets.extend(offset.map(|offset| (key, offset)));
        }
    }
    let [ends, starts, times] = found;
    let checked = destination.check(ends.values().copied());
    checked.map_err(|why| form.invalid_position(&why))?;
    let rows = partitions.iter().map(|key| {
        let log = starts.get(key).zip(ends.get(key));
        let log = log.map(|(&start, &end)| OffsetRange {
            start,
            end: end.max(start),
        });
        let wanted = ResetTarget::new(destination, times.get(key).copied());
        PartitionReset::new(key.clone(), committed.get(key).copied(), log, wanted)
    });
    Ok(rows.collect())
}

pub(super) async fn preview(viewer: Viewer, query: ListQuery) -> Response {
    show(&viewer, &query, None).await
}

async fn show(viewer: &Viewer, query: &ListQuery, mut failure: Option<FormError>) -> Response {
    let (id, form) = (
        query.get("id").unwrap_or_default(),
        ResetForm::from_query(query),
    );
    let notices = Notices::default();
    let Group {
        details,
        offsets,
        topics,
    } = match detail::load(viewer, &notices, id).await {
        Ok(group) => group,
        Err(response) => return *response,
    };
    let members = details.map_or(0, |group| group.members.len());
    if members > 0 {
        let members = format::count(members, "member");
        notices.warn(format!(
            "The group has {members}. Stop its consumers before you reset its offsets."
        ));
    }
    let committed = offsets.map(by_partition);
    let mut rows = None;
    if let (Some(topics), Some(committed), false) = (&topics, &committed, form.to.is_empty()) {
        match plan(viewer, &form, topics, committed).await {
            Ok(planned) => rows = Some(planned),
            Err(error) if error.field.is_some() => failure = Some(error),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let sum = |count: fn(&PartitionReset) -> Option<i64>| {
        rows.iter().flatten().filter_map(count).sum::<i64>()
    };
    let context = values! {
        id, form, notices, members,
        topics => committed.iter().flatten().map(|(key, _)| &key.0).collect::<BTreeSet<_>>(),
        plan => rows.as_deref().map(encode_plan),
        moved => sum(|row| row.new_offset.map(|_| 1)),
        left_out => sum(|row| row.new_offset.is_none().then_some(1)),
        skipped => sum(|row| row.skipped),
        repeated => sum(|row| row.repeated),
        list => rows.clone().map(|rows| query.list(rows, |row| row.topic.clone(), COLUMNS)),
        command => form.command(id),
    };
    form_page(viewer, "group_reset.html", failure, context)
}

/// The URL has the fields that were previewed, and the group id, because browsers change line breaks in form fields.
pub(super) async fn submit(
    viewer: Viewer,
    query: ListQuery,
    Form(form): Form<ResetForm>,
) -> Response {
    let id = query.get("id").unwrap_or_default();
    let encoded_id: String = form_urlencoded::byte_serialize(id.as_bytes()).collect();
    let requested = form.query(id);
    let Some(plan) = &form.plan else {
        return render::redirect(&viewer, &format!("/groups/reset?{requested}"));
    };
    let refusal = if requested != ResetForm::from_query(&query).query(id) {
        Some(
            "Nothing was reset, because you changed the form after its preview. Check the new preview.",
        )
    } else if form.is_partial && !form.allows_partial {
        Some(
            "Nothing was reset, because some partitions would be left out. Enter another position, or confirm that below the preview.",
        )
    } else {
        None
    };
    if let Some(why) = refusal {
        let refusal = FormError::new(StatusCode::CONFLICT, why);
        return show(&viewer, &ListQuery::parse(&requested), Some(refusal)).await;
    }
    match apply(&viewer, id, plan).await {
        Ok(()) => render::redirect(&viewer, &format!("/groups?id={encoded_id}&reset")),
        Err(failure) => show(&viewer, &query, Some(failure)).await,
    }
}

async fn apply(viewer: &Viewer, id: &str, plan: &str) -> Result<(), FormError> {
    let fail = |status, text: &str| FormError::new(status, text);
    let explain = |error: AdminError| match &error {
        AdminError::Offsets { .. } => {
            let status = if error.is_denied() {
                StatusCode::FORBIDDEN
            } else {
                StatusCode::CONFLICT
            };
            FormError::new(
                status,
                format!("These partitions were not reset, but any others were: {error}."),
            )
        }
        _ if error.is_denied() => fail(
            StatusCode::FORBIDDEN,
            "You do not have permission to reset this group's offsets.",
        ),
        _ if error.kafka_code() == Some(ErrorCode::UnknownMemberId) => fail(
            StatusCode::CONFLICT,
            "Nothing was changed, because the group has members.",
        ),
        _ => FormError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("The reset was not confirmed: {error}. Check the offsets."),
        ),
    };
    let moves = decode_plan(plan)
        .ok_or_else(|| fail(StatusCode::BAD_REQUEST, "The form has no valid plan."))?;
    let admin = viewer.client().admin();
    let committed = by_partition(admin.list_group_offsets(id).await.map_err(explain)?);
    // A partition may be at its new offset because this plan was applied before, in another tab or in part.
    let is_as_planned = |(new, previewed): &(CommittedOffset, i64)| {
        let current = committed.get(&(new.topic.clone(), new.partition));
        [*previewed, new.offset].contains(current.unwrap_or(&-1))
    };
    if !moves.iter().all(is_as_planned) {
        let text = "Nothing was changed, because the group has committed since the preview. Check the new preview.";
        return Err(fail(StatusCode::CONFLICT, text));
    }
    let offsets: Vec<_> = moves.into_iter().map(|(new, _)| new).collect();
    admin
        .alter_group_offsets(id, &offsets)
        .await
        .map_err(explain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_returns_as_previewed() {
        let log = Some(OffsetRange { start: 0, end: 9 });
        let rows = [(0, Some(4), log), (1, None, log), (2, Some(4), None)];
        let rows = rows.map(|(index, at, log)| {
            PartitionReset::new(("t".into(), index), at, log, ResetTarget::End)
        });
        let commits = rows.iter().filter_map(PartitionReset::commit);
        assert_eq!(
            decode_plan(&encode_plan(&rows)),
            Some(commits.zip([4, -1]).collect())
        );
        for invalid in ["", "t,0,1", "t,0,1,-1", "t,x,1,2", "t,0,1,2,3"] {
            assert_eq!(decode_plan(invalid), None, "{invalid}");
        }
    }
}
