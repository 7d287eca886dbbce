//! The driver for MongoDB. It uses the official client library.
//!
//! An account is one document, and each kind of identifier has a unique index. So every operation
//! is one command without a transaction. MongoDB has the other duties built in. The library retries
//! a write with its number in the session, which the server records. The oplog is the source of
//! change streams.

use std::collections::BTreeMap;

use anyhow::Result;
use holdfast_bench::{Change, Class, ExistingAccountPolicy, Failure, Found, Record, Session, Store, Updated};
use holdfast_local::Endpoint;
use mongodb::bson::spec::BinarySubtype;
use mongodb::bson::{self, Binary, Document, RawDocumentBuf, doc};
use mongodb::error::{Error, ErrorKind, WriteFailure};
use mongodb::{Client, Collection};
use serde_json::Value;

use super::MongoDb;
use crate::cluster::{START_LIMIT, Site};
use crate::steps::job::{Done, Job};
use crate::stores::holdfast::CALL_LIMIT;
use crate::task::block_on;

/// The code of the error for a value that a unique index has already.
const DUPLICATE_KEY: i32 = 11_000;

/// Runs a command, given as JSON, on one node.
pub(super) fn command(site: &Site, node: u64, command: &str) -> Result<Value> {
    let command: Document = serde_json::from_str(command)?;
    let database = if command.contains_key("createIndexes") {
        "bench"
    } else {
        "admin"
    };
    let address = site.layout.address(Endpoint::Client, node);
    let uri = format!("mongodb://{address}/?directConnection=true&serverSelectionTimeoutMS=500");
    block_on(async {
        let database = Client::with_uri_str(uri).await?.database(database);
        let answer = tokio::time::timeout(START_LIMIT, database.run_command(command)).await??;
        Ok(serde_json::to_value(answer)?)
    })
}

pub(super) fn drive(site: &Site, store: MongoDb, job: Job<'_>) -> Result<Done> {
    let reads = match store {
        MongoDb::Majority => "majority",
        MongoDb::Linearizable => "linearizable",
    };
    // Each client has a connection, because a connection carries one command at a time.
    let uri = format!(
        "mongodb://{}/?replicaSet=bench&w=majority&journal=true&readConcernLevel={reads}\
         &minPoolSize={clients}&maxPoolSize={clients}&maxConnecting={clients}\
         &serverSelectionTimeoutMS={}",
        site.layout.addresses(Endpoint::Client).join(","),
        CALL_LIMIT.as_millis(),
        clients = job.clients(),
    );
    job.run(async || {
        let accounts = Client::with_uri_str(&uri)
            .await?
            .database("bench")
            .collection("accounts");
        Ok(Accounts { store, accounts })
    })
}

/// The collection. All sessions share its pool of connections.
#[derive(Clone)]
struct Accounts {
    store: MongoDb,
    accounts: Collection<Document>,
}

impl Store for Accounts {
    type Session = Accounts;

    fn name(&self) -> &str {
        super::System::name(&self.store)
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("writes".to_owned(), "majority".to_owned())])
    }

    async fn session(&self, _client: usize) -> Result<Accounts, Failure> {
        // This read finds the primary.
        self.find(doc! { "_id": "bench-absent" }).await?;
        Ok(self.clone())
    }
}

impl Accounts {
    /// Decodes only the fields that are checked, to keep the load generator's own cost low.
    async fn find(&self, filter: Document) -> Result<Option<Found>, Failure> {
        let raw = self.accounts.clone_with_type::<RawDocumentBuf>();
        let Some(account) = raw.find_one(filter).await.map_err(failure)? else {
            return Ok(None);
        };
        let invalid = |why: bson::error::Error| Failure::new(Class::WrongAnswer, why.to_string());
        Ok(Some(Found {
            id: account.get_str("_id").map_err(invalid)?.to_owned(),
            version: account.get_i64("version").map_err(invalid)?.unsigned_abs(),
            payload_bytes: account.get_binary("payload").map_err(invalid)?.bytes.len(),
        }))
    }

    /// Returns whether an account has matched the filter.
    async fn replace_payload(&self, filter: Document, payload: Vec<u8>) -> Result<bool, Failure> {
        let change = doc! { "$set": { "payload": binary(payload) }, "$inc": { "version": 1_i64 } };
        let result = self.accounts.update_one(filter, change).await.map_err(failure)?;
        Ok(result.matched_count == 1)
    }
}

impl Session for Accounts {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        self.accounts
            .insert_one(document(record))
            .await
            .map_err(failure)?;
        Ok(1)
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        let filter = doc! { "_id": change.id, "version": change.version.cast_signed() };
        if self.replace_payload(filter, change.payload).await? {
            Ok(Updated::To(change.version + 1))
        } else {
            Ok(Updated::Conflict { current: None })
        }
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        let exists = self.replace_payload(doc! { "_id": id }, payload).await?;
        exists
            .then_some(())
            .ok_or_else(|| Failure::new(Class::Missing, "no such account"))
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.find(doc! { "_id": id }).await
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        self.find(doc! { "email": email }).await
    }

    async fn import(&mut self, records: Vec<Record>, existing: ExistingAccountPolicy) -> Result<(), Failure> {
        let documents = records.into_iter().map(document);
        match self
            .accounts
            .insert_many(documents)
            .ordered(false)
            .await
            .map_err(failure)
        {
            Err(why) if why.class == Class::Refused && existing == ExistingAccountPolicy::Keep => Ok(()),
            result => result.map(drop),
        }
    }
}

fn document(record: Record) -> Document {
    doc! {
        "_id": record.id,
        "version": 1_i64,
        "email": record.email,
        "username": record.username,
        "payload": binary(record.payload),
    }
}

fn binary(bytes: Vec<u8>) -> Binary {
    Binary {
        subtype: BinarySubtype::Generic,
        bytes,
    }
}

fn failure(error: Error) -> Failure {
    let class = match &*error.kind {
        ErrorKind::Write(WriteFailure::WriteError(why)) if why.code == DUPLICATE_KEY => Class::Refused,
        ErrorKind::InsertMany(many)
            if many.write_concern_error.is_none()
                && many
                    .write_errors
                    .iter()
                    .flatten()
                    .all(|why| why.code == DUPLICATE_KEY) =>
        {
            Class::Refused
        }
        ErrorKind::ServerSelection { .. } => Class::Unavailable,
        _ => Class::Unknown,
    };
    Failure::new(class, error.to_string())
}
