//! Decides compatibility without recursion, within a budget of steps.
//!
//! A goal is a statement such as "this type reads that one". A format's rules reduce it to requirements, each of which
//! is met by any of several other goals. A goal holds until it is refuted, which is the right answer for recursive
//! types. Each goal is examined once, and an alternative only after those before it have been refuted.

use std::collections::HashMap;
use std::fmt::Arguments;
use std::ops::Range;

use crate::error::one_line;
use crate::limits::{COMPATIBILITY_STEPS_MAX, INCOMPATIBILITIES_MAX};

/// The kind of statement, the reader's part and the writer's part. Only the rules interpret them.
pub(super) type Goal = (u8, usize, usize);

/// The cost of storing a goal or a requirement.
const ENTRY_STEPS: usize = 8;

/// A longer path loses its start.
const PATH_BYTES_MAX: usize = 200;

struct GoalState {
    goal: Goal,
    is_refuted: bool,
    requirements: Range<usize>,
    /// The requirements that rely on this goal.
    dependents: Vec<usize>,
}

struct Requirement<'a> {
    owner: usize,
    /// Leads from the owner's value to that of the alternatives. Empty if they are the same.
    segment: &'a str,
    alternatives: Vec<Goal>,
    /// The alternatives before this one are refuted.
    next: usize,
    /// If it is empty, the last alternative explains a failure.
    reason: String,
}

#[derive(Default)]
pub(super) struct Proof<'a> {
    indexes: HashMap<Goal, usize>,
    states: Vec<GoalState>,
    requirements: Vec<Requirement<'a>>,
    /// The requirements that need another alternative.
    unsupported: Vec<usize>,
    /// The goal that the rules are examining.
    current: usize,
    steps: usize,
}

impl<'a> Proof<'a> {
    /// Returns the reasons why `goal` does not hold.
    pub fn run(goal: Goal, rules: &mut dyn FnMut(&mut Proof<'a>, Goal)) -> Vec<String> {
        let mut proof = Proof::default();
        proof.index(goal);
        while proof.current < proof.states.len() {
            let (goal, first) = (proof.states[proof.current].goal, proof.requirements.len());
            rules(&mut proof, goal);
            if !proof.spend(1) {
                return vec![format!(
                    "at /: the schemas are too complex to compare in {COMPATIBILITY_STEPS_MAX} steps"
                )];
            }
            proof.states[proof.current].requirements = first..proof.requirements.len();
            while let Some(requirement) = proof.unsupported.pop() {
                proof.support(requirement);
            }
            proof.current += 1;
        }
        proof.explain()
    }

    /// Returns whether the budget still lasts. If not, the rules may return anything.
    pub fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= COMPATIBILITY_STEPS_MAX
    }

    /// Pays for comparing or hashing a text.
    pub fn spend_on(&mut self, text: &str) -> bool {
        self.spend(1 + text.len() / 16)
    }

    pub fn fail(&mut self, segment: &'a str, reason: Arguments) {
        if self.spend(1) {
            self.require_any(segment, &[], &reason.to_string());
        }
    }

    pub fn require(&mut self, segment: &'a str, goal: Goal) {
        self.require_any(segment, &[goal], "");
    }

    /// Without a `reason`, the last alternative explains a failure.
    pub fn require_any(&mut self, segment: &'a str, alternatives: &[Goal], reason: &str) {
        if self.spend(ENTRY_STEPS + 2 * alternatives.len() + reason.len() / 16) {
            self.unsupported.push(self.requirements.len());
            self.requirements.push(Requirement {
                owner: self.current,
                segment,
                alternatives: alternatives.to_vec(),
                next: 0,
                reason: reason.to_owned(),
            });
        }
    }

    fn index(&mut self, goal: Goal) -> usize {
        if let Some(index) = self.indexes.get(&goal) {
            return *index;
        }
        self.spend(ENTRY_STEPS);
        self.indexes.insert(goal, self.states.len());
        self.states.push(GoalState {
            goal,
            is_refuted: false,
            requirements: 0..0,
            dependents: Vec::new(),
        });
        self.states.len() - 1
    }

    /// Lets a requirement rely on its next alternative, or refutes its owner.
    fn support(&mut self, index: usize) {
        loop {
            let requirement = &self.requirements[index];
            let Some(&goal) = requirement.alternatives.get(requirement.next) else {
                let owner = &mut self.states[requirement.owner];
                owner.is_refuted = true;
                return self.unsupported.append(&mut owner.dependents);
            };
            let alternative = self.index(goal);
            if !self.states[alternative].is_refuted {
                return self.states[alternative].dependents.push(index);
            }
            self.requirements[index].next += 1;
        }
    }

    /// Follows the unmet requirements breadth first, so that each reason has its shortest path.
    fn explain(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        // For each goal, the last requirement with a segment on the way to it.
        let mut origins = vec![usize::MAX; self.states.len()];
        let mut is_queued = vec![false; self.states.len()];
        is_queued[0] = true;
        let (mut queue, mut next) = (vec![0], 0);
        while let Some(&owner) = queue.get(next) {
            next += 1;
            for index in self.states[owner].requirements.clone() {
                let requirement = &self.requirements[index];
                if requirement.next < requirement.alternatives.len() {
                    continue;
                }
                let origin = if requirement.segment.is_empty() {
                    origins[owner]
                } else {
                    index
                };
                if let (Some(last), "") = (requirement.alternatives.last(), &*requirement.reason) {
                    let cause = self.indexes[last];
                    if !std::mem::replace(&mut is_queued[cause], true) {
                        origins[cause] = origin;
                        queue.push(cause);
                    }
                    continue;
                }
                let reason = one_line(format!(
                    "at {}: {}",
                    self.path(origin, &origins),
                    requirement.reason
                ));
                if !reasons.contains(&reason) {
                    reasons.push(reason);
                }
                if reasons.len() == INCOMPATIBILITIES_MAX {
                    return reasons;
                }
            }
        }
        reasons
    }

    fn path(&self, mut origin: usize, origins: &[usize]) -> String {
        let mut path = String::new();
        while let Some(requirement) = self.requirements.get(origin) {
            if path.len() > PATH_BYTES_MAX {
                return format!("...{path}");
            }
            path = format!("/{:.100}{path}", requirement.segment);
            origin = origins[requirement.owner];
        }
        if path.is_empty() {
            "/".to_owned()
        } else {
            path
        }
    }
}
