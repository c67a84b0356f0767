//! Snapshots of the cluster's metadata, in `CLUSTER-ID/metadata/`. They are named by its generation and log index.
//!
//! Each is the JSON object of the metadata's own snapshots, with the further key `topic_defaults`. Release 0.1.5 ignores that key.

use crate::bucket::{Directory, ListedObject};
use crate::defaults::RecordDefaults;
use crate::error::{RemoteError, Result};
use crate::format::{ObjectBuilder, Section, new_object_id, object_name};
use crate::remote_partition::{download, list_objects};
use logd_cluster::ClusterState;
use logd_replication::partition::ObjectId;
use serde::{Deserialize, Serialize};

pub const DIRECTORY: &str = "metadata";

pub struct Snapshot {
    pub state: ClusterState,
    pub defaults: RecordDefaults,
}

/// The keys that the metadata's own snapshots lack.
#[derive(Serialize, Deserialize)]
struct Additions {
    topic_defaults: Option<RecordDefaults>,
}

fn encode(state: &ClusterState, defaults: RecordDefaults) -> serde_json::Result<Vec<u8>> {
    let mut json = serde_json::to_vec(&Additions {
        topic_defaults: Some(defaults),
    })?;
    // The two objects become one, without the braces between them.
    json.pop();
    json.push(b',');
    json.extend_from_slice(&state.encode()?[1..]);
    Ok(json)
}

fn decode(json: &[u8]) -> Result<Snapshot, String> {
    let state = ClusterState::decode(json)?;
    let added: Additions = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let defaults = added
        .topic_defaults
        .unwrap_or_else(|| RecordDefaults::dynamic(&state));
    Ok(Snapshot { state, defaults })
}

pub async fn write(
    cluster: &Directory,
    state: &ClusterState,
    defaults: RecordDefaults,
) -> Result<()> {
    let mut object = ObjectBuilder::new(new_object_id((state.generation, state.applied)));
    object.push_section(vec![
        encode(state, defaults).map_err(RemoteError::failed)?.into(),
    ]);
    let path = cluster.join(DIRECTORY).path_of(object_name(object.id));
    cluster.bucket.put(&path, object.parts).await
}

pub async fn list(cluster: &Directory) -> Result<Vec<(ObjectId, ListedObject)>> {
    list_objects(&cluster.join(DIRECTORY)).await
}

/// The last snapshot before each forced recovery. They have the names and settings of the topics that it forgot.
pub fn before_recoveries(listed: &[(ObjectId, ListedObject)]) -> Vec<(ObjectId, ListedObject)> {
    let ends = listed
        .windows(2)
        .filter(|pair| pair[0].0.generation < pair[1].0.generation);
    ends.map(|pair| pair[0].clone()).collect()
}

/// Deletes the snapshots that were superseded before a time.
pub async fn prune(cluster: &Directory, before_ms: i64, has_forgotten_topics: bool) -> Result<()> {
    let mut listed = list(cluster).await?;
    let kept = before_recoveries(&listed);
    let superseded = listed
        .iter()
        .rposition(|(_, object)| object.modified_ms <= before_ms);
    listed.truncate(superseded.unwrap_or(0));
    listed.retain(|snapshot| !(has_forgotten_topics && kept.contains(snapshot)));
    let paths = listed.into_iter().map(|(_, object)| object.path);
    cluster.bucket.delete(paths.collect()).await
}

/// Fails unless the newest snapshot is intact, and at least this version: a generation and a log index.
pub async fn verify(cluster: &Directory, uploaded: (u32, u64)) -> Result<()> {
    let newest = list(cluster).await?.pop();
    let (id, object) = newest.ok_or_else(|| RemoteError::Missing(cluster.path_of(DIRECTORY)))?;
    if id.version() < uploaded {
        return Err(RemoteError::Missing(format!(
            "{} with index {}",
            cluster.path_of(DIRECTORY),
            uploaded.1
        )));
    }
    read(cluster, id, &object).await.map(drop)
}

pub async fn read(cluster: &Directory, id: ObjectId, object: &ListedObject) -> Result<Snapshot> {
    let section = Section {
        path: object.path.clone(),
        nonce: id.nonce,
        range: 0..object.bytes,
    };
    let decoded = decode(&download(&*cluster.bucket, &section).await?);
    let mut snapshot = decoded.map_err(|why| {
        RemoteError::Failed(format!(
            "object {} may need a newer logd: {why}",
            section.path
        ))
    })?;
    snapshot.state.applied = id.revision;
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::config::topic::TopicDefaults;
    use std::sync::Arc;

    #[test]
    fn snapshots_with_and_without_defaults_are_read_with_and_without_them() {
        let mut state = ClusterState::default();
        let dynamic = [("log.retention.ms".to_owned(), "5".to_owned())];
        Arc::make_mut(&mut state.settings).all = dynamic.into();
        let defaults = RecordDefaults::of(&TopicDefaults::default());
        let json = encode(&state, defaults.clone()).unwrap();
        assert_eq!(ClusterState::decode(&json).unwrap(), state);
        assert_eq!(decode(&json).unwrap().defaults, defaults);

        let known = decode(&state.encode().unwrap()).unwrap().defaults;
        assert_eq!(known.0, [("retention.ms".into(), "5".into())].into());
    }
}
