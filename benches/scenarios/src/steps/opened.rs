//! Sessions that are opened together. The load generator opens one after the other, and far from
//! the leader each takes a round trip.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use holdfast_bench::{Failure, Store};
use parking_lot::Mutex;

/// A store whose sessions are already open.
pub(super) struct Opened<S: Store> {
    store: S,
    sessions: Mutex<BTreeMap<usize, S::Session>>,
}

impl<S: Store> Opened<S> {
    pub(super) async fn new(store: S, clients: usize) -> Result<Self, Failure> {
        let sessions = try_join_all((0..clients).map(|client| store.session(client))).await?;
        let sessions = Mutex::new(sessions.into_iter().enumerate().collect());
        Ok(Opened { store, sessions })
    }
}

impl<S: Store> Store for Opened<S> {
    type Session = S::Session;

    fn name(&self) -> &str {
        self.store.name()
    }

    fn settings(&self) -> BTreeMap<String, String> {
        self.store.settings()
    }

    async fn session(&self, client: usize) -> Result<Self::Session, Failure> {
        let open = self.sessions.lock().remove(&client);
        match open {
            Some(session) => Ok(session),
            None => self.store.session(client).await,
        }
    }
}
