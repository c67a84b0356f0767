//! Runs each link's tasks, and keeps its partitions in line with the metadata. It never waits for a source.

use crate::context::MirrorContext;
use crate::error::MirrorError;
use crate::link::{Link, MirrorPartition};
use crate::losses::TopicLosses;
use crate::{fetch, keys, status, sync};
use logd_base::metrics::{MirrorSample, record_mirror_obstacles, record_mirror_sample};
use logd_cluster::{ClusterState, MirrorLoss, MirrorState};
use logd_proto::completeness::mirror::ObstacleKind;
use logd_replication::partition::Partition;
use logd_service::now_ms;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Without a link it only waits for changes of the metadata.
pub async fn run(context: Arc<MirrorContext>) {
    let (mut views, mut links) = (
        context.cluster.watch(),
        BTreeMap::<String, LinkTasks>::new(),
    );
    loop {
        let view = views.borrow_and_update().clone();
        let wanted = &view.mirrors.by_name;
        links.retain(|name, tasks| {
            wanted
                .get(name)
                .is_some_and(|link| link.source_cluster == tasks.link.source_cluster)
        });
        for (name, link) in wanted {
            let start = || LinkTasks::new(&context, Link::new(name, &link.source_cluster));
            let tasks = links.entry(name.clone()).or_insert_with(start);
            tasks.link.throttle.set(link.options.bytes_per_second);
            tasks.update(&view);
        }
        let pause = if links.is_empty() {
            Duration::MAX
        } else {
            context.registry.scan_interval(CHECK_INTERVAL)
        };
        if let Ok(Err(_)) = timeout(pause, views.changed()).await {
            return;
        }
    }
}

struct LinkTasks {
    context: Arc<MirrorContext>,
    link: Arc<Link>,
    fetching: JoinSet<()>,
    syncing: JoinSet<()>,
    comparing_keys: JoinSet<()>,
    saving_losses: JoinSet<()>,
    /// The ends of promoted partitions, and the reports of diverged ones.
    finishing: JoinSet<()>,
    failing: JoinSet<()>,
    warned_at: Option<Instant>,
    is_failure_logged: bool,
}

impl LinkTasks {
    fn new(context: &Arc<MirrorContext>, link: Link) -> Self {
        let kept = context.links.lock().get(&link.name).cloned();
        let kept = kept.filter(|kept| kept.source_cluster == link.source_cluster);
        let link = kept.unwrap_or_else(|| Arc::new(link));
        context.links.lock().insert(link.name.clone(), link.clone());
        Self {
            context: context.clone(),
            link,
            fetching: JoinSet::new(),
            syncing: JoinSet::new(),
            comparing_keys: JoinSet::new(),
            saving_losses: JoinSet::new(),
            finishing: JoinSet::new(),
            failing: JoinSet::new(),
            warned_at: None,
            is_failure_logged: false,
        }
    }

    fn update(&mut self, view: &ClusterState) {
        let promoted = self.update_partitions(view);
        if is_idle(&mut self.finishing) {
            for partition in promoted {
                self.finishing.spawn(async move {
                    if let Err(error) = partition.mirror().finish().await {
                        debug!(topic = partition.topic(), partition = partition.index(), %error, "the mirror has not ended yet");
                    }
                });
            }
        }
        if is_idle(&mut self.failing) {
            self.fail_diverged_topics();
        }
        if is_idle(&mut self.fetching) {
            self.fetching
                .spawn(fetch::run(self.context.clone(), self.link.clone()));
        }
        if is_idle(&mut self.comparing_keys) {
            self.comparing_keys
                .spawn(keys::run(self.context.clone(), self.link.clone()));
        }
        self.collect_refused_writes(view);
        if is_idle(&mut self.saving_losses) {
            self.save_losses(view);
        }
        if !self.context.cluster.metadata.is_controller() {
            self.syncing.abort_all();
            self.link.obstacles.lock().clear();
            std::mem::take(&mut *self.link.topic_report.lock());
            std::mem::take(&mut *self.link.offset_report.lock());
        } else if is_idle(&mut self.syncing) {
            self.syncing
                .spawn(sync::run(self.context.clone(), self.link.clone()));
        }
        let (sample, error) = status::sample(view, &self.link);
        record_mirror_sample(&self.link.name, sample);
        record_obstacles(&self.link.name, &self.link.obstacles.lock());
        self.log(error);
    }

    /// From followers too: they refuse a write before they check their role.
    fn collect_refused_writes(&self, view: &ClusterState) {
        for (topic, _) in view.mirrors_of(&self.link.name) {
            let losses = TopicLosses::new(&self.context, &self.link, topic.id);
            for replica in status::local_replicas(&self.context, topic) {
                let refused = replica.mirror().take_refused_writes();
                self.link
                    .refused_records
                    .fetch_add(refused.records, Relaxed);
                for client in refused.clients {
                    if losses.note(MirrorLoss::Refused {
                        client: client.clone(),
                    }) {
                        warn!(
                            link = self.link.name,
                            topic = topic.name,
                            client,
                            "a mirror topic refused records; stop the producer until the promotion"
                        );
                    }
                }
            }
        }
    }

    fn save_losses(&mut self, view: &ClusterState) {
        let mut unsaved = self.link.unsaved_losses.lock();
        unsaved.retain(|topic, losses| !losses.is_empty() && view.topic_by_id(topic).is_some());
        if unsaved.is_empty() {
            return;
        }
        let topics: Vec<_> = unsaved.keys().copied().collect();
        let (context, link) = (self.context.clone(), self.link.clone());
        self.saving_losses.spawn(async move {
            for topic in topics {
                if let Err(error) = TopicLosses::new(&context, &link, topic).save().await {
                    debug!(link = link.name, %error, "the link's losses are not stored yet");
                }
            }
        });
    }

    /// Returns the partitions that are promoted, but not writable yet.
    fn update_partitions(&self, view: &ClusterState) -> Vec<Arc<Partition>> {
        let (known, mut partitions, mut promoted) =
            (self.link.partitions(), BTreeMap::new(), Vec::new());
        for (topic, mirror) in view.mirrors_of(&self.link.name) {
            let topic_name = Arc::<str>::from(topic.name.as_str());
            for local in status::led_partitions(&self.context, topic) {
                if mirror.state == MirrorState::Promoted {
                    promoted.extend((!local.mirror().is_writable()).then_some(local));
                    continue;
                }
                let (name, term) = (
                    (topic_name.clone(), local.index()),
                    local.raft().role().term,
                );
                let same = known
                    .get(&name)
                    .filter(|known| Arc::ptr_eq(&known.local, &local) && known.term == term);
                let partition = same.cloned().unwrap_or_else(|| {
                    Arc::new(MirrorPartition {
                        local,
                        term,
                        leader_since_ms: now_ms(),
                        source_id: mirror.source_id.0,
                        created_ms: mirror.created_ms,
                        source_epoch_max: topic.epochs_after,
                        progress: Mutex::default(),
                    })
                });
                let mut progress = partition.progress.lock();
                progress.is_enabled = mirror.state.fetches();
                if !mirror.first_offsets.is_empty() {
                    // A partition that was added later began empty.
                    progress.first_offset = Some(
                        mirror
                            .first_offsets
                            .get(name.1 as usize)
                            .copied()
                            .unwrap_or(0),
                    );
                }
                drop(progress);
                partitions.insert(name, partition);
            }
        }
        for (name, old) in known.iter() {
            if partitions
                .get(name)
                .is_none_or(|new| !Arc::ptr_eq(old, new))
            {
                old.progress.lock().is_enabled = false;
            }
        }
        *self.link.partitions.lock() = Arc::new(partitions);
        promoted
    }

    /// The metadata must know: later, compaction or retention may have removed the evidence.
    fn fail_diverged_topics(&mut self) {
        let mut diverged = BTreeMap::new();
        for ((topic, index), partition) in self.link.partitions().iter() {
            let progress = partition.progress.lock();
            if let (true, Some(MirrorError::Diverged(why))) = (progress.is_enabled, &progress.error)
            {
                diverged.insert(
                    partition.local.topic_id(),
                    (topic.clone(), format!("partition {index}: {why}")),
                );
            }
        }
        for (id, (topic, why)) in diverged {
            let (context, link) = (self.context.clone(), self.link.name.clone());
            self.failing.spawn(async move {
                context.fail_topic(&link, id, &topic, &why).await;
            });
        }
    }

    fn log(&mut self, error: Option<String>) {
        match error {
            Some(error)
                if self
                    .warned_at
                    .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) =>
            {
                (self.warned_at, self.is_failure_logged) = (Some(Instant::now()), true);
                warn!(link = self.link.name, error, "mirroring failed; retrying");
            }
            None if std::mem::take(&mut self.is_failure_logged) => {
                info!(link = self.link.name, "mirroring is no longer retrying")
            }
            _ => {}
        }
    }
}

impl Drop for LinkTasks {
    fn drop(&mut self) {
        // The restarted task needs the losses and conflicts that only this link knows.
        if std::thread::panicking() {
            return;
        }
        self.context.links.lock().remove(&self.link.name);
        record_mirror_sample(&self.link.name, MirrorSample::default());
        record_obstacles(&self.link.name, &[]);
    }
}

fn record_obstacles(link: &str, found: &[ObstacleKind]) {
    for kind in ObstacleKind::ALL {
        record_mirror_obstacles(
            link,
            kind.name(),
            found.iter().filter(|of| **of == kind).count(),
        );
    }
}

fn is_idle(tasks: &mut JoinSet<()>) -> bool {
    while tasks.try_join_next().is_some() {}
    tasks.is_empty()
}
