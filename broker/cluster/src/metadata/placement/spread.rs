//! A local search that spreads replicas, leaders and each leader's successors over the brokers. Pure.
//!
//! Every step lowers the layout's `Imbalance`, so the search ends, and a search that starts from its result finds nothing.

use super::layout::{Layout, Scope};
use crate::metadata::roles::Role;
use std::collections::{BTreeMap, VecDeque};

/// A step takes the best of this many partitions, which keeps it cheap in a large cluster.
const SAMPLE: usize = 64;

/// An exchange of replicas is tried with this many partitions of a leader.
const EXCHANGE_ATTEMPTS: usize = 8;

/// Data is copied for the sake of successors only if one inherits this many more of a broker's leaders than another,
/// and more than this percentage of them.
const SUCCESSOR_GAP_MIN: i64 = 3;
const SUCCESSOR_GAP_PERCENT: i64 = 10;

/// What it costs to give a replica that is not pinned to another broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveCost {
    /// Nothing: the plan creates or removes that replica anyway.
    Free,
    CopiesData,
}

/// The previous values of edited lists.
type UndoLog = Vec<(usize, Vec<i32>)>;

/// The shortest path from `start` to a goal, preferring earlier `nodes`; otherwise all nodes that can be reached.
fn shortest_path(
    nodes: &[i32],
    start: i32,
    is_goal: impl Fn(i32) -> bool,
    has_edge: impl Fn(i32, i32) -> bool,
) -> Result<Vec<i32>, Vec<i32>> {
    let mut previous = BTreeMap::from([(start, None)]);
    let mut queue = VecDeque::from([start]);
    while let Some(from) = queue.pop_front() {
        for to in nodes.iter().copied() {
            if previous.contains_key(&to) || !has_edge(from, to) {
                continue;
            }
            previous.insert(to, Some(from));
            if is_goal(to) {
                let mut path: Vec<i32> = std::iter::successors(Some(to), |n| previous[n]).collect();
                path.reverse();
                return Ok(path);
            }
            queue.push_back(to);
        }
    }
    Err(previous.into_keys().collect())
}

/// `to` takes the position of `from`, and `from` that of `to` if it has one.
fn swapped(replicas: &[i32], from: i32, to: i32) -> Vec<i32> {
    let swap = |node: &i32| match *node {
        node if node == from => to,
        node if node == to => from,
        node => node,
    };
    replicas.iter().map(swap).collect()
}

impl Layout<'_> {
    /// Edits the open lists until no step improves them. Under uneven load the callers' choice of replicas and leaders
    /// stands, and only successors are spread.
    pub fn spread(&mut self, cost: MoveCost) {
        loop {
            let before = self.imbalance;
            if !self.headroom.is_uneven() {
                for role in [Role::Replica, Role::Leader] {
                    self.scopes().for_each(|scope| self.level(scope, role));
                }
            }
            for scope in self.scopes() {
                for leader in self.leaders_with_repeated_successor(scope) {
                    self.level(scope, Role::SuccessorOf(leader));
                }
            }
            // The more disruptive steps come only when the others have run out.
            if self.imbalance == before {
                self.scopes().for_each(|scope| self.reverse_cycles(scope));
            }
            if self.imbalance == before {
                for scope in self.scopes() {
                    for leader in self.leaders_with_repeated_successor(scope) {
                        while self.exchange_replicas(scope, leader, cost) {}
                    }
                }
            }
            if self.imbalance == before && !self.reset_baselines() {
                return;
            }
        }
    }

    /// The baselines influence which steps are tried. So the last round starts from those that the next plan will have.
    fn reset_baselines(&mut self) -> bool {
        let edited = self.lists.iter_mut().filter(|l| l.baseline != l.replicas);
        edited.fold(false, |_, list| {
            list.baseline.clone_from(&list.replicas);
            true
        })
    }

    fn leaders_with_repeated_successor(&self, scope: Scope) -> Vec<i32> {
        let pairs = self.successions(scope, 2).into_iter();
        let mut leaders: Vec<i32> = pairs.map(|(leader, _)| leader).collect();
        leaders.dedup();
        leaders
    }

    /// Keeps the edits if they are complete and lower the imbalance.
    fn attempt(&mut self, edit: impl FnOnce(&mut Self, &mut UndoLog) -> Option<()>) -> bool {
        let (before, mut undo) = (self.imbalance, UndoLog::new());
        let is_better = edit(self, &mut undo).is_some() && self.imbalance < before;
        if !is_better {
            for (list, replicas) in undo.into_iter().rev() {
                self.set(list, replicas);
            }
        }
        is_better
    }

    /// The brokers that can have a role, those with the lowest count first.
    fn ranked(&self, scope: Scope, role: Role, nodes: &[i32]) -> Vec<i32> {
        let mut nodes = nodes.to_vec();
        nodes.retain(|node| role != Role::SuccessorOf(*node));
        nodes.sort_by_cached_key(|node| {
            [scope, Scope::Cluster].map(|scope| self.count(scope, role, *node))
        });
        nodes
    }

    /// Passes a role from brokers that have it most to those that have it at least twice less, through others if needed.
    fn level(&mut self, scope: Scope, role: Role) {
        let mut nodes = self.usable.clone();
        loop {
            nodes = self.ranked(scope, role, &nodes);
            let [least, .., most] = nodes[..] else { return };
            let limit = self.count(scope, role, most) - 2;
            let is_short = |node| self.count(scope, role, node) <= limit;
            if !is_short(least) {
                return;
            }
            let has_edge = |from, to| self.passable(scope, role, from, to).next().is_some();
            let stuck = match shortest_path(&nodes, most, is_short, has_edge) {
                Ok(path) if self.attempt(|l, undo| l.pass_along(scope, role, &path, undo)) => {
                    continue;
                }
                Ok(_) => vec![most],
                Err(reachable) => reachable,
            };
            nodes.retain(|node| !stuck.contains(node));
        }
    }

    /// Whether a list's topic is spread no worse after a role has passed.
    fn suits_topic(&self, list: usize, role: Role, from: i32, to: i32) -> bool {
        let topic = self.topic_of(list);
        self.count(topic, role, from) > self.count(topic, role, to)
    }

    /// The lists in which a role can pass between two brokers.
    fn passable(
        &self,
        scope: Scope,
        role: Role,
        from: i32,
        to: i32,
    ) -> impl Iterator<Item = usize> {
        self.held(scope, role, from).filter(move |list| {
            let is_allowed = match role {
                Role::Replica => self.can_replace(*list, from, to),
                Role::Leader if self.lists[*list].constraints.keeps_leader => false,
                _ => self.replicas(*list).contains(&to),
            };
            is_allowed && (scope != Scope::Cluster || self.suits_topic(*list, role, from, to))
        })
    }

    fn pass_along(
        &mut self,
        scope: Scope,
        role: Role,
        path: &[i32],
        undo: &mut UndoLog,
    ) -> Option<()> {
        for hop in path.windows(2) {
            let (from, to) = (hop[0], hop[1]);
            let lists = self.passable(scope, role, from, to).take(SAMPLE);
            let list = lists.min_by_key(|list| self.step_cost(*list, role, from, to))?;
            let replicas = swapped(self.replicas(list), from, to);
            undo.push((list, self.set(list, replicas)));
        }
        Some(())
    }

    /// How many more replicas the plan copies if this one goes to another broker.
    fn added_copies(&self, list: usize, from: i32, to: i32) -> i64 {
        let exists = |node| i64::from(self.lists[list].baseline.contains(&node));
        exists(from) - exists(to)
    }

    /// Orders the lists in which a role can pass: the least work first, then the most varied followers.
    fn step_cost(&self, list: usize, role: Role, from: i32, to: i32) -> [i64; 4] {
        let replicas = self.replicas(list);
        let scopes = [self.topic_of(list), Scope::Cluster];
        if role == Role::Replica {
            let follower = Role::FollowerOf(replicas[0]);
            let [topic, cluster] =
                scopes.map(|s| self.count(s, follower, to) - self.count(s, follower, from));
            let leads = i64::from(replicas[0] == from);
            return [self.added_copies(list, from, to), leads, topic, cluster];
        }
        let [topic, cluster] = self.successor_change(list, &swapped(replicas, from, to));
        let is_unchanged = self.lists[list].baseline == replicas;
        [i64::from(is_unchanged), topic, cluster, 0]
    }

    /// How an edit changes the imbalance of successors, in the topic and in the cluster, halved.
    fn successor_change(&self, list: usize, edited: &[i32]) -> [i64; 2] {
        match (self.replicas(list), edited) {
            ([a, b, ..], [c, d, ..]) if (a, b) != (c, d) => [self.topic_of(list), Scope::Cluster]
                .map(|scope| {
                    let count = |leader, node| self.count(scope, Role::SuccessorOf(leader), node);
                    count(*c, *d) + 1 - count(*a, *b)
                }),
            _ => [0; 2],
        }
    }

    /// Swaps leader and successor around a cycle of brokers, as in `1,2`, `2,3`, `3,1`. Each leads as much as before.
    /// With two replicas, no other reordering changes a successor.
    fn reverse_cycles(&mut self, scope: Scope) {
        for (leader, successor) in self.successions(scope, 1) {
            while self.reverse_cycle(scope, leader, successor) {}
        }
    }

    fn reverse_cycle(&mut self, scope: Scope, leader: i32, successor: i32) -> bool {
        let excess = |scope| self.succession_excess(scope, leader, successor);
        let has_edge = |from, to| self.reversible(scope, from, to).is_some();
        if excess(scope).max(excess(Scope::Cluster)) < 2 || !has_edge(leader, successor) {
            return false;
        }
        let path = shortest_path(&self.usable, successor, |node| node == leader, has_edge);
        let Ok(mut cycle) = path else { return false };
        cycle.push(successor);
        self.attempt(|layout, undo| {
            let hops = cycle.windows(2);
            let lists = hops.map(|hop| layout.reversible(scope, hop[0], hop[1]));
            for list in lists.collect::<Option<Vec<_>>>()? {
                let mut replicas = layout.replicas(list).to_vec();
                replicas.swap(0, 1);
                undo.push((list, layout.set(list, replicas)));
            }
            Some(())
        })
    }

    /// How much more often `b` succeeds `a` than `a` succeeds `b`.
    fn succession_excess(&self, scope: Scope, a: i32, b: i32) -> i64 {
        self.count(scope, Role::SuccessorOf(a), b) - self.count(scope, Role::SuccessorOf(b), a)
    }

    /// A list that begins with these brokers, and would be no worse with them reversed.
    fn reversible(&self, scope: Scope, leader: i32, successor: i32) -> Option<usize> {
        let is_excessive = |scope| self.succession_excess(scope, leader, successor) > 0;
        if !is_excessive(scope) {
            return None;
        }
        let mut lists = self.held(scope, Role::SuccessorOf(leader), successor);
        lists.find(|list| {
            !self.lists[*list].constraints.keeps_leader
                && is_excessive(self.topic_of(*list))
                && (scope != Scope::Cluster
                    || self.suits_topic(*list, Role::Leader, leader, successor))
        })
    }

    /// Gives one of a leader's partitions a successor that holds no replica of it yet. That is needed where the leader
    /// shares its partitions with only a few brokers.
    fn exchange_replicas(&mut self, scope: Scope, leader: i32, cost: MoveCost) -> bool {
        let role = Role::SuccessorOf(leader);
        let led = self.count(scope, Role::Leader, leader);
        let gap = match cost {
            MoveCost::Free => 2,
            MoveCost::CopiesData => SUCCESSOR_GAP_MIN.max(led * SUCCESSOR_GAP_PERCENT / 100 + 1),
        };
        let nodes = self.ranked(scope, role, &self.usable);
        for from in nodes.iter().copied().rev() {
            for to in nodes.iter().copied() {
                if self.count(scope, role, to) + gap > self.count(scope, role, from) {
                    break;
                }
                let lists = self.held(scope, role, from);
                let lists = lists.filter(|list| self.suits_topic(*list, role, from, to));
                let followers =
                    lists.flat_map(|l| self.replicas(l)[1..].iter().map(move |node| (l, *node)));
                let movable = followers.filter(|(list, node)| {
                    self.is_usable(*node) && self.can_replace(*list, *node, to)
                });
                let mut movable: Vec<_> = movable.take(SAMPLE).collect();
                movable.sort_by_key(|(list, node)| self.added_copies(*list, *node, to));
                let mut attempts = movable.into_iter().take(EXCHANGE_ATTEMPTS);
                if attempts.any(|(list, node)| self.exchange(list, node, to)) {
                    return true;
                }
            }
        }
        false
    }

    /// Replaces a follower by a new successor. If that unbalances the replicas, another one moves the opposite way.
    fn exchange(&mut self, list: usize, follower: i32, successor: i32) -> bool {
        let scope = match self.suits_topic(list, Role::Replica, follower, successor) {
            true => Scope::Cluster,
            false => self.topic_of(list),
        };
        let before = self.imbalance;
        self.attempt(|layout, undo| {
            let replicas = swapped(layout.replicas(list), follower, successor);
            let replicas = swapped(&replicas, replicas[1], successor);
            undo.push((list, layout.set(list, replicas)));
            if layout.imbalance[..2] == before[..2] {
                return Some(());
            }
            layout.move_back(scope, list, successor, follower, undo)
        })
    }

    /// Moves a replica of any list but `except`. It is a leader's only if there is no other, and that broker then gets
    /// the leadership of another partition.
    fn move_back(
        &mut self,
        scope: Scope,
        except: usize,
        from: i32,
        to: i32,
        undo: &mut UndoLog,
    ) -> Option<()> {
        let lists = self.passable(scope, Role::Replica, from, to);
        let lists = lists.filter(|list| *list != except).take(SAMPLE);
        let edits = lists.flat_map(|list| {
            let moved = swapped(self.replicas(list), from, to);
            let promoted = moved.get(1).map(|second| swapped(&moved, *second, to));
            [Some(moved), promoted]
                .into_iter()
                .flatten()
                .map(move |edit| (list, edit))
        });
        let (list, replicas) = edits.min_by_key(|(list, replicas)| {
            let leads = self.replicas(*list)[0] == from;
            let copies = self.added_copies(*list, from, to);
            (leads, self.successor_change(*list, replicas), copies)
        })?;
        let (old_leader, leader) = (self.replicas(list)[0], replicas[0]);
        undo.push((list, self.set(list, replicas)));
        if leader == old_leader {
            return Some(());
        }
        let (scope, role) = (Scope::Cluster, Role::Leader);
        let has_edge = |a, b| self.passable(scope, role, a, b).any(|other| other != list);
        let path = shortest_path(&self.usable, leader, |node| node == old_leader, has_edge);
        self.pass_along(scope, role, &path.ok()?, undo)
    }
}
