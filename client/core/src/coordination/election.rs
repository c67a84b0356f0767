//! Leader election: a lock whose holder others can look up and follow.

use bytes::Bytes;

use super::error::{Error, if_exists};
use super::lock::{Contender, Lock, queue};
use super::node::child_path;
use super::session::Session;

/// An election at one path, for candidates and for clients that only look for the leader.
#[derive(Clone, Debug)]
pub struct Election {
    session: Session,
    path: String,
}

impl Session {
    /// Returns the election at `path`. This sends no request.
    pub fn election(&self, path: impl Into<String>) -> Election {
        Election {
            session: self.clone(),
            path: path.into(),
        }
    }
}

impl Election {
    /// Waits until this candidate leads. `data`, such as its address, is what others see of it. It leads until the
    /// lock is released or [lost](Lock::lost). Cancelling the call withdraws the candidate.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn campaign(&self, data: impl Into<Bytes>) -> Result<Lock, Error> {
        self.session.lock(&self.path, data).await
    }

    /// Returns the leader, or `None` if there is no candidate.
    ///
    /// # Errors
    /// Fails if no server is available or the nodes cannot be read.
    pub async fn leader(&self) -> Result<Option<Contender>, Error> {
        loop {
            let children = if_exists(self.session.children(&self.path).await)?;
            let Some(first) = queue(children.unwrap_or_default()).into_iter().next() else {
                return Ok(None);
            };
            if let Some(leader) = self
                .session
                .contender(child_path(&self.path, &first))
                .await?
            {
                return Ok(Some(leader));
            }
        }
    }

    /// Waits until the leader is not `known`, and returns the new one. Leaders in between may be skipped.
    ///
    /// # Errors
    /// As [`leader`](Election::leader), and if the session ends.
    pub async fn next_leader(&self, known: Option<&Contender>) -> Result<Option<Contender>, Error> {
        loop {
            // The watch is set first, so it covers every change after the read.
            let watch = match known {
                Some(known) => if_exists(self.session.get_and_watch(&known.path).await)?
                    .map(|(_, watch)| watch),
                None => match if_exists(self.session.children_and_watch(&self.path).await)? {
                    Some((_, watch)) => Some(watch),
                    None => match self.session.stat_and_watch(&self.path).await? {
                        (None, watch) => Some(watch),
                        (Some(_), _) => None,
                    },
                },
            };
            let leader = self.leader().await?;
            if leader.as_ref().map(|leader| leader.token) != known.map(|known| known.token) {
                return Ok(leader);
            }
            if let Some(watch) = watch {
                watch.changed().await?;
            }
        }
    }
}
