//! Handles LeaveGroup for a classic group. Session timeouts are handled in `state`.
//!
//! The group rebalances once, however many members leave in one request.

use super::rebalance::Change;
use super::state::{ClassicGroup, Writing};
use crate::event::{LeaveReply, Leaving, Millis, Ticket, Verdict};
use crate::outbox::Outbox;
use logd_base::text::plural;

impl ClassicGroup {
    pub fn on_leave(
        &mut self,
        now: Millis,
        ticket: Ticket<LeaveReply>,
        leaving: Vec<Leaving>,
        out: &mut Outbox,
    ) {
        let members_before = self.metadata.members.len();
        let verdicts: Vec<Verdict> = leaving
            .iter()
            .map(|leaving| self.metadata.leave(leaving, out))
            .collect();
        if self.metadata.members.len() < members_before {
            let reason = farewell(&leaving);
            self.membership_shrank(now, &reason, out);
        } else {
            // The rebalance may have been waiting only for a pending member that has now left.
            self.complete_join_if_all_came(now, out);
        }
        match &mut self.writing {
            // The last member gets its response only after its removal is committed.
            Some(Writing {
                change: Change::Emptied { leaver, .. },
                ..
            }) => {
                *leaver = Some((ticket, verdicts));
            }
            _ => out.reply(ticket.accept(Ok(verdicts))),
        }
    }
}

fn farewell(leaving: &[Leaving]) -> String {
    let reason = leaving.iter().find_map(|leaving| leaving.reason.as_deref());
    format!(
        "{} left ({})",
        plural(leaving.len(), "member"),
        reason.unwrap_or("no reason given")
    )
}
