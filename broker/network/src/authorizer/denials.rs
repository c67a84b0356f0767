//! A bounded table of recent denials. It backs `logctl security denied`, and limits the audit log to one line a minute
//! for each distinct denial.

use logd_base::access::{Kind, Operation, Principal};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A full table evicts the least recently seen entry.
const ENTRIES_MAX: usize = 1_000;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeniedAccess {
    pub principal: Principal,
    pub operation: Operation,
    pub kind: Kind,
    pub name: String,
    /// False if the operation is reserved for super users.
    pub grantable: bool,
}

/// A denial and its repeats, as operators see them.
#[derive(Debug, Clone)]
pub struct Denial {
    pub access: DeniedAccess,
    pub times: u64,
    /// The client that was denied last.
    pub address: IpAddr,
    pub ago: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Occurrences {
    times: u64,
    address: IpAddr,
    last_seen: Instant,
    last_logged: Instant,
    suppressed: u64,
}

#[derive(Debug, Default)]
pub(super) struct RecentDenials(Mutex<HashMap<DeniedAccess, Occurrences>>);

impl RecentDenials {
    /// Counts a denial. If it is to be logged now, returns the number of repeats since its previous line.
    pub fn count(&self, access: DeniedAccess, address: IpAddr, now: Instant) -> Option<u64> {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.get_mut(&access) {
            entry.times += 1;
            (entry.address, entry.last_seen) = (address, now);
            if now.duration_since(entry.last_logged) < LOG_INTERVAL {
                entry.suppressed += 1;
                return None;
            }
            entry.last_logged = now;
            return Some(std::mem::take(&mut entry.suppressed));
        }
        if entries.len() >= ENTRIES_MAX {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.last_seen);
            if let Some(oldest) = oldest.map(|(access, _)| access.clone()) {
                entries.remove(&oldest);
            }
        }
        let first = Occurrences {
            times: 1,
            address,
            last_seen: now,
            last_logged: now,
            suppressed: 0,
        };
        entries.insert(access, first);
        Some(0)
    }

    pub fn snapshot(&self) -> Vec<Denial> {
        let entries = self.0.lock();
        let denials = entries.iter().map(|(access, entry)| Denial {
            access: access.clone(),
            times: entry.times,
            address: entry.address,
            ago: entry.last_seen.elapsed(),
        });
        denials.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_logged_once_a_minute_and_the_table_is_bounded() {
        let (denials, start) = (RecentDenials::default(), Instant::now());
        let access = |name: usize| DeniedAccess {
            principal: Principal::user("ann"),
            operation: Operation::Read,
            kind: Kind::Topic,
            name: name.to_string(),
            grantable: true,
        };
        let at = |seconds| start + Duration::from_secs(seconds);
        let count = |name, now| denials.count(access(name), [127, 0, 0, 1].into(), now);
        assert_eq!(count(0, at(0)), Some(0));
        assert_eq!(count(0, at(1)), None);
        assert_eq!(count(0, at(59)), None);
        assert_eq!(count(0, at(61)), Some(2));
        for name in 1..=ENTRIES_MAX {
            count(name, at(62));
        }
        assert_eq!(denials.snapshot().len(), ENTRIES_MAX);
        assert_eq!(count(0, at(63)), Some(0), "evicted");
    }
}
