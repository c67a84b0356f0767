//! Detects a second cluster with this cluster's ID, which runs on copies of its data directories. Each would delete the
//! other's objects as garbage.
//!
//! Every controller commits a random token to the metadata, and then writes it to the bucket. One that finds a token which
//! its metadata lacks blocks the probe, and that stops both clusters.

use crate::bucket::OWNERS;
use crate::context::TieredContext;
use crate::error::Result;
use crate::format::object_name;
use crate::remote_partition::list_objects;
use bytes::Bytes;
use logd_cluster::RemoteCommand;
use logd_replication::partition::ObjectId;

#[derive(Default)]
pub struct Ownership {
    token: Option<u64>,
    has_conflict: bool,
}

impl Ownership {
    /// Fails during a conflict, and ends it once the operator has deleted the other cluster's token.
    pub async fn check(&mut self, context: &TieredContext) -> Result<()> {
        let (cluster, probe) = (&context.directory, context.probe()?);
        let (is_blocked, owners) = (cluster.is_probe_blocked(probe).await?, cluster.join(OWNERS));
        let listed = list_objects(&owners).await?;
        let has_foreign_token = || {
            let view = context.cluster.view();
            // A forced recovery of the metadata can lose tokens.
            listed.iter().any(|(id, _)| {
                id.generation >= view.generation && !view.remote.owners.contains(&id.nonce)
            })
        };
        let token = match self.token {
            Some(token) if self.has_conflict || !has_foreign_token() => token,
            // The copy may know the present token. The commit also shows a deposed controller its successor's.
            _ => {
                let token = rand::random();
                context.propose(RemoteCommand::AddOwner(token)).await?;
                *self.token.insert(token)
            }
        };
        self.has_conflict = has_foreign_token();
        if listed.iter().all(|(id, _)| id.nonce != token) {
            let id = ObjectId {
                generation: context.cluster.view().generation,
                revision: 0,
                nonce: token,
            };
            owners
                .bucket
                .put(
                    &owners.path_of(object_name(id)),
                    vec![Bytes::from_static(b"\n")],
                )
                .await?;
        }
        match (self.has_conflict, is_blocked) {
            (true, false) => cluster.block_probe(probe).await?,
            (false, true) => cluster.write_probe(probe).await?,
            _ => {}
        }
        cluster.check_probe(probe).await?;
        // Without the permission to delete, backups go on, and garbage collection reports it.
        let earlier = listed.into_iter().filter(|(id, _)| id.nonce != token);
        _ = owners
            .bucket
            .delete(earlier.map(|(_, object)| object.path).collect())
            .await;
        Ok(())
    }
}
