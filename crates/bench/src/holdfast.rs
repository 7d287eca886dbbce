//! The driver for Holdfast. It uses the Rust SDK, as a production application would.
//!
//! Clients share connections, because one HTTP/2 connection carries any number of concurrent calls
//! and sends small messages together. But with one connection, the calls move in lockstep, so the
//! node and the load generator wait for each other. With a second connection, both have work most
//! of the time.

mod logins;

use std::collections::BTreeMap;

use holdfast_client::{CallOptions, Client, Gather, ImportEvent, ImportOptions, new_request_id, v1};

pub use self::logins::Sessions;
use crate::messages::{self, failure, to_read_result};
use crate::record::Record;
use crate::target::{
    Change, Class, ExistingAccountPolicy, Extension, Failure, Found, Login, LoginResponseSummary, SearchPage,
    Session, Store, Updated,
};

/// A cluster under load.
pub struct Holdfast {
    clients: Vec<Client>,
    /// One batching client for each entry of `clients`. Each combines the concurrent calls of
    /// several sessions into batches.
    gathers: Vec<Gather>,
    parent: String,
    options: CallOptions,
    sessions: Sessions,
}

impl Holdfast {
    /// A cluster that is reached through `clients`. Each of them has its own connections.
    pub fn new(clients: Vec<Client>, realm: &str, options: CallOptions) -> Self {
        assert!(
            !clients.is_empty(),
            "at least one client is needed to reach a cluster"
        );
        let parent = format!("realms/{realm}");
        let gather = |client: &Client| client.gather(parent.clone(), options.clone());
        Holdfast {
            gathers: clients.iter().map(gather).collect(),
            clients,
            parent,
            options,
            sessions: Sessions::Plain,
        }
    }

    /// Makes logins use a collection that is declared with `sessions`.
    pub fn with_session_collection(self) -> Self {
        let sessions = Sessions::Real;
        Holdfast { sessions, ..self }
    }
}

impl Store for Holdfast {
    type Session = HoldfastSession;

    fn name(&self) -> &str {
        "holdfast"
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("connections".to_owned(), self.clients.len().to_string()),
            ("reads".to_owned(), "linearizable".to_owned()),
        ])
    }

    async fn session(&self, client: usize) -> Result<HoldfastSession, Failure> {
        let which = client % self.clients.len();
        let mut session = HoldfastSession {
            client: self.clients[which].clone(),
            gather: self.gathers[which].clone(),
            parent: self.parent.clone(),
            options: self.options.clone(),
            sessions: self.sessions,
        };
        // This read opens the connection and finds the leader.
        session.get("bench-nobody").await?;
        Ok(session)
    }

    async fn declare_sessions(&self) -> Result<(), Failure> {
        self.sessions
            .declare_collection(&self.clients[0], &self.parent, &self.options)
            .await
            .map_err(failure)
    }
}

/// One client's session with the cluster.
pub struct HoldfastSession {
    client: Client,
    gather: Gather,
    parent: String,
    options: CallOptions,
    sessions: Sessions,
}

impl Session for HoldfastSession {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        let request = messages::create(&self.parent, record);
        let response = self.client.create_account(request, &self.options).await;
        Ok(response.map_err(failure)?.revision)
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        let request = messages::update(&self.parent, change);
        messages::to_update_result(self.client.update_account(request, &self.options).await)
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        let request = messages::overwrite(&self.parent, id, payload);
        let response = self.client.update_account(request, &self.options).await;
        response.map(drop).map_err(failure)
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        let request = messages::get(&self.parent, id);
        let response = self.client.get_account(request, &self.options).await;
        to_read_result(response.map(|response| response.account))
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        let request = messages::lookup(&self.parent, email);
        let response = self.client.lookup_account(request, &self.options).await;
        to_read_result(response.map(|response| response.account))
    }

    async fn gathered_get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        to_read_result(self.gather.get_account(id).await)
    }

    async fn gathered_create(&mut self, record: Record) -> Result<u64, Failure> {
        let request = messages::create(&self.parent, record);
        let response = self.gather.create_account(request).await;
        Ok(response.map_err(failure)?.revision)
    }

    async fn login_record(&mut self, email: &str) -> Result<Option<String>, Failure> {
        let request = messages::login_record(&self.parent, email);
        messages::login_record_account_id(self.client.get_login_record(request, &self.options).await)
    }

    async fn login(&mut self, login: Login) -> Result<Option<LoginResponseSummary>, Failure> {
        let client = &self.client;
        Box::pin(self.sessions.log_in(client, &self.parent, login, &self.options))
            .await
            .map_err(failure)
    }

    async fn check_session(&mut self, key: &str) -> Result<Option<String>, Failure> {
        let request = self.sessions.check(&self.parent, key);
        let session = logins::none_if_session_ended(self.client.lookup_item(request, &self.options).await);
        Ok(session.map_err(failure)?.map(|session| session.account_id))
    }

    async fn extend_session(&mut self, extension: Extension<'_>) -> Result<bool, Failure> {
        let (client, options) = (&self.client, &self.options);
        let done = if self.sessions == Sessions::Real {
            let request = self.sessions.slide(&self.parent, extension);
            client.slide_session(request, options).await.map(drop)
        } else {
            let request = self.sessions.update_session_request(&self.parent, extension);
            client.update_item(request, options).await.map(drop)
        };
        Ok(logins::none_if_session_ended(done).map_err(failure)?.is_some())
    }

    async fn get_like_session_check(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.get(id).await
    }

    async fn first_logins(&mut self, ids: Vec<String>) -> Result<(), Failure> {
        logins::record_first_logins(&self.client, &self.parent, ids, &self.options)
            .await
            .map_err(failure)
    }

    async fn search(&mut self, prefix: &str) -> Result<SearchPage, Failure> {
        let request = messages::search(&self.parent, prefix);
        let response = self.client.search_accounts(request, &self.options).await;
        Ok(messages::to_search_page(response.map_err(failure)?))
    }

    async fn import(&mut self, records: Vec<Record>, existing: ExistingAccountPolicy) -> Result<(), Failure> {
        let mode = match existing {
            ExistingAccountPolicy::Refuse => v1::ImportMode::Create,
            ExistingAccountPolicy::Keep => v1::ImportMode::Skip,
        };
        let mut options = ImportOptions::new(self.parent.clone(), new_request_id(), mode);
        options.window = records.len();
        let items = (1..)
            .zip(records)
            .map(|(index, record)| messages::import_item(index, record));
        let mut import = self
            .client
            .import_accounts(options, futures::stream::iter(items.collect::<Vec<_>>()));
        while let Some(event) = import.next().await {
            if let ImportEvent::Result(result) = event.map_err(failure)?
                && result.code != 0
            {
                let what = format!("item {}: {}", result.index, result.message);
                return Err(Failure::new(Class::Refused, what));
            }
        }
        Ok(())
    }
}
