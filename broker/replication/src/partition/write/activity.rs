//! Counts a partition's waiting writes, and tells the stall detector which partitions have any.

use logd_proto::Uuid;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// The partitions of one broker that the stall detector has to visit.
#[derive(Debug, Default)]
pub struct ActivePartitions {
    keys: Mutex<BTreeSet<(Uuid, i32)>>,
    added: Notify,
}

impl ActivePartitions {
    pub async fn until_any(&self) {
        while self.keys.lock().is_empty() {
            self.added.notified().await;
        }
    }

    pub fn take(&self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut self.keys.lock())
    }
}

#[derive(Debug)]
pub struct WriteActivity {
    key: (Uuid, i32),
    active: OnceLock<Arc<ActivePartitions>>,
    /// The key is in `active`, so further writes need not take its lock.
    pub is_marked: AtomicBool,
    /// The number of waiting writes in each [`WriteStage`].
    waiting: [AtomicUsize; 2],
    /// Fails the writes that are not proposed yet.
    pub abort: Notify,
    pub is_stalled: AtomicBool,
}

impl WriteActivity {
    pub fn new(topic: Uuid, index: i32) -> Self {
        Self {
            key: (topic, index),
            active: OnceLock::new(),
            is_marked: AtomicBool::new(false),
            waiting: Default::default(),
            abort: Notify::new(),
            is_stalled: AtomicBool::new(false),
        }
    }

    pub fn report_to(&self, active: Arc<ActivePartitions>) {
        self.active.get_or_init(|| active);
        self.mark();
    }

    /// Makes the stall detector visit this partition.
    pub fn mark(&self) {
        if !self.is_marked.load(SeqCst)
            && let Some(active) = self.active.get()
        {
            self.is_marked.store(true, SeqCst);
            active.keys.lock().insert(self.key);
            active.added.notify_one();
        }
    }

    pub fn has(&self, stage: WriteStage) -> bool {
        self.waiting[stage as usize].load(SeqCst) > 0
    }

    pub fn waiting_write(self: &Arc<Self>, stage: WriteStage) -> WaitingWrite {
        self.waiting[stage as usize].fetch_add(1, SeqCst);
        self.mark();
        WaitingWrite {
            stage,
            activity: self.clone(),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum WriteStage {
    Queued,
    /// The write may be committed already: its connection polls it only after it has started the
    /// next request.
    Proposed,
}

/// Counts a write as waiting until it is dropped.
pub struct WaitingWrite {
    stage: WriteStage,
    activity: Arc<WriteActivity>,
}

impl Drop for WaitingWrite {
    fn drop(&mut self) {
        self.activity.waiting[self.stage as usize].fetch_sub(1, SeqCst);
    }
}
