//! openraft's own storage suite on our log store and state machine, over a real disk in a temporary folder.

use super::log_store::LogStore;
use super::role::RoleTracker;
use super::state_machine::StateMachineAdapter;
use super::test_entries::NoopStateMachine;
use super::types::{TypeConfig, unstamped};
use crate::test_support::disk_options;
use logd_storage::vfs::RealFs;
use logd_storage::{Disk, LogKey, LogOptions};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachineAdapter, (tempfile::TempDir, Disk)>
    for Builder
{
    async fn build(
        &self,
    ) -> Result<((tempfile::TempDir, Disk), LogStore, StateMachineAdapter), StorageError<TypeConfig>>
    {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(Arc::new(RealFs), dir.path(), disk_options(), &|_| {}).unwrap();
        let log = disk
            .open_log(
                LogKey {
                    topic: [7; 16],
                    partition: 0,
                },
                LogOptions::default(),
            )
            .unwrap();
        let role = Arc::new(RoleTracker::new(0, 0, 0, Arc::new(|_| {})));
        let store = LogStore::new(log.clone(), Arc::new(unstamped), role.clone()).unwrap();
        let (machine, _) = StateMachineAdapter::open(NoopStateMachine, log, role).unwrap();
        Ok(((dir, disk), store, machine))
    }
}

#[tokio::test]
async fn openrafts_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
