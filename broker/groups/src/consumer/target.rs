//! Decides when a target assignment is computed, and installs the result.

use super::job::{AssignmentJob, AssignmentResult, JobId, JobMember};
use super::state::{ConsumerGroup, Context};
use crate::event::Millis;
use crate::limits::GroupLimits;
use logd_base::text::plural;
use logd_proto::consumer_group_records::ConsumerRecord;

impl ConsumerGroup {
    /// When the next computation may start, if one is needed.
    pub(super) fn next_job_time(&self, limits: &GroupLimits) -> Option<Millis> {
        let is_outdated = self.epoch > self.assignment_epoch || self.catalog_version.is_none();
        let earliest = self.last_job_time.map_or(0, |last| {
            last.saturating_add(limits.consumer.assignment_interval_ms)
        });
        (is_outdated && self.running_job.is_none() && !self.members.is_empty()).then_some(earliest)
    }

    pub(super) fn update_target(&mut self, cx: &mut Context<'_>) {
        self.catalog_version
            .take_if(|version| *version != cx.catalog.version());
        if self
            .next_job_time(cx.limits)
            .is_none_or(|earliest| cx.now < earliest)
        {
            return;
        }
        let members = self.members.iter().map(|(id, member)| JobMember {
            id: id.clone(),
            metadata: member.state.metadata.clone(),
            requester: member.requester.clone(),
            target: member.state.target.clone(),
        });
        let job = AssignmentJob {
            id: JobId::default(),
            group_epoch: self.epoch,
            assignor: self.assignor(),
            members: members.collect(),
            catalog: cx.catalog.clone(),
        };
        self.catalog_version = Some(cx.catalog.version());
        self.running_job = Some(job.id.clone());
        match job.is_cheap() {
            true => self.on_assigned(job.run(), cx),
            false => self.unstarted_job = Some(Box::new(job)),
        }
    }

    pub fn take_job(&mut self) -> Option<AssignmentJob> {
        self.unstarted_job.take().map(|job| *job)
    }

    pub fn on_assigned(&mut self, result: AssignmentResult, cx: &mut Context<'_>) {
        if self.running_job.take_if(|id| *id == result.id).is_none() {
            return;
        }
        self.last_job_time = Some(cx.now);
        let mut epoch = result.group_epoch;
        for member in self.members.values_mut() {
            if member.subscription_epoch <= epoch {
                member.compiled_regex = None;
            } else if epoch == self.assignment_epoch && !result.changed.is_empty() {
                // The job has not seen this subscription, and is about to take the next epoch.
                member.subscription_epoch = self.epoch.saturating_add(1);
            }
        }
        if epoch == self.assignment_epoch {
            if result.changed.is_empty() {
                return;
            }
            // Topics changed, which needs an epoch of its own.
            epoch = epoch.saturating_add(1);
            self.epoch = self.epoch.saturating_add(1);
            cx.journal
                .append([ConsumerRecord::GroupEpoch(Some(self.epoch))]);
        }
        cx.out.log(format!(
            "new target assignment at epoch {epoch} affects {} of {}",
            result.changed.len(),
            plural(self.members.len(), "member")
        ));
        if result.unassigned > 0 {
            cx.out.log(format!(
                "the limit per member leaves {} unassigned; add members",
                plural(result.unassigned, "partition")
            ));
        }
        // The targets may exceed one batch. If only some are written, the assignment epoch stays
        // behind, and the next coordinator computes them again.
        for changed in result.changed {
            let successor = changed
                .metadata
                .instance_id
                .as_ref()
                .and_then(|instance| self.instances.get(instance));
            let id = successor.unwrap_or(&changed.id);
            if let Some(member) = self.members.get_mut(id) {
                member.state.target = changed.target.clone();
                cx.journal
                    .append([ConsumerRecord::Target(id.clone(), Some(changed.target))]);
            }
        }
        (self.assignment_epoch, self.assignment_time) = (epoch, cx.out.timestamp(cx.now));
        cx.journal.append([ConsumerRecord::TargetEpoch(Some((
            epoch,
            self.assignment_time,
        )))]);
    }
}
