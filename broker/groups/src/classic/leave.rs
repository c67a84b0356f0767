//! Handles LeaveGroup for a classic group. Session timeouts are handled in `state`.
//!
//! The group rebalances once, however many members leave in one request.

use super::rebalance::MembershipChange;
use super::state::{ClassicGroup, PendingChange};
use crate::event::{GroupResult, LeaveReply, LeavingMember, Millis, Ticket};
use crate::outbox::Outbox;
use logd_base::text::plural;

impl ClassicGroup {
    pub fn on_leave(
        &mut self,
        now: Millis,
        ticket: Ticket<LeaveReply>,
        leaving: Vec<LeavingMember>,
        out: &mut Outbox,
    ) {
        let members_before = self.metadata.members.len();
        let results: Vec<GroupResult> = leaving
            .iter()
            .map(|leaving| self.metadata.leave(leaving, out))
            .collect();
        if self.metadata.members.len() < members_before {
            let reason = leave_reason(&leaving);
            self.membership_shrank(now, &reason, out);
        } else {
            // The rebalance may have been waiting only for a pending member that has now left.
            self.try_complete_join(now, out);
        }
        self.metadata.update_next_timeout();
        match &mut self.writing {
            // The last member gets its response only after its removal is committed.
            Some(PendingChange {
                change: MembershipChange::Emptied { leave_reply, .. },
                ..
            }) => {
                *leave_reply = Some((ticket, results));
            }
            _ => out.reply(ticket.accept(Ok(results))),
        }
    }
}

fn leave_reason(leaving: &[LeavingMember]) -> String {
    let reason = leaving.iter().find_map(|leaving| leaving.reason.as_deref());
    format!(
        "{} left ({})",
        plural(leaving.len(), "member"),
        reason.unwrap_or("no reason given")
    )
}
