//! ExportPersonalData: all rows about one person, from one view.
//! [`RowKind::privacy`](holdfast_types::RowKind::privacy) says which kinds it shows.
//!
//! The export goes to the person. So it has no secret, and nothing that reveals a legal hold.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::access;
use crate::call::Call;
use bytes::Bytes;
use futures::Stream;
use holdfast_accounts::{View as _, find_final_survivor, kind};
use holdfast_api::methods;
use holdfast_keys::Keyring;
use holdfast_machine::EventLog;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::SHARD;
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::reads::ROWS_PER_YIELD;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::RowView;
use holdfast_storage::schema::change::{ChangeLog, Found};
use holdfast_storage::schema::item::{self, ScannedItem, Scope};
use holdfast_types::{
    Account, AccountId, AccountState, Collection, Credential, ItemPlace, LoginActivity, Millis,
    PreviousChangeLocation, Realm, Rejection,
};
use holdfast_wire::convert::privacy::{AccountReadRequest, decision_to_message};
use holdfast_wire::convert::{accounts, credentials, items, time};
use holdfast_wire::status::Problem;
use holdfast_wire::v1;
use prost::Message;
use tonic::Status;
use tracing::Instrument;

use super::outbox::Outbox;
use crate::streams::{Streams, changes};

type ExportMessage = v1::ExportPersonalDataResponse;

/// The response stream of a personal data export.
pub type PersonalDataStream = Pin<Box<dyn Stream<Item = Result<ExportMessage, Status>> + Send>>;

/// A message is sent once its items have this many bytes.
const MESSAGE_BYTES: usize = 1024 * 1024;
/// How long a caller may take to read one message, and how many may be unread.
const CALLER_READ_TIMEOUT: Duration = Duration::from_secs(120);
const UNREAD_MESSAGES_MAX: usize = 2;
/// How long an export waits for a storage snapshot that is fresh enough.
const FRESH_VIEW_TIMEOUT: Duration = Duration::from_secs(15);

/// Begins an export. With `with_session_values`, it has the values of sessions, but not their keys.
pub async fn start(
    streams: &Arc<Streams>,
    about: AccountReadRequest,
    with_session_values: bool,
    call: &Call,
    permit: Option<Permit>,
) -> Result<PersonalDataStream, Failure> {
    let shard = &streams.shard;
    let deadline = call.deadline.at_most(FRESH_VIEW_TIMEOUT);
    let fresh = loop {
        let fresh = fresh_rows(shard, &about.realm, &about.freshness, deadline).await?;
        // The export cannot restart with a newer snapshot if it finds an item that is about to
        // expire. So check the snapshot's freshness now, as if an item expired 1 ms after it.
        if fresh
            .may_serve_expiring_items(Some(fresh.log_clock()?.plus(1)))
            .await?
        {
            break fresh;
        }
    };
    let person = fresh
        .read(|rows| find_final_survivor(rows, &about.account))
        .await?;
    let person = person.ok_or_else(|| Problem::account_not_readable(None))?.id;
    let inventory = fresh.read(|rows| rows.get::<kind::Inventory>(&person)).await?;
    if inventory.is_some_and(|row| row.value.moving.is_some()) {
        return Err(Rejection::ItemsMoving.into());
    }
    let collections = &fresh.realm().config.collections;
    for (name, _) in collections
        .iter()
        .filter(|(_, rules)| with_session_values && rules.sessions)
    {
        collections::require(shard, &call.caller, fresh.realm(), name, CollectionAccess::Read)?;
    }
    let mut export = Export {
        with_session_values,
        rows: fresh.realm_rows_in(fresh.view.clone()),
        ring: shard.keys.ring.clone(),
        index: fresh.index,
        log_clock: fresh.log_clock()?,
        expiry_clock: fresh.expiry_clock()?,
        withheld: BTreeSet::new(),
        parts: VecDeque::new(),
    };
    let mut first = export
        .plan_export(&person)
        .map_err(|error| shard.stop_on_unreadable_row(&error))?;
    first.consistency_token = fresh.token();
    let outbox = Outbox::new(UNREAD_MESSAGES_MAX, CALLER_READ_TIMEOUT);
    let answers = outbox.response_stream(shard.clone());
    let (streams, call) = (streams.clone(), call.clone());
    let work = async move {
        let shard = &streams.shard;
        let send = async {
            let mut next = Some(first);
            while let Some(answer) = next {
                if answer != ExportMessage::default() {
                    outbox.send(answer).await?;
                }
                let (returned, read) = streams.node.budget.run(Priority::Low, export, Export::next).await;
                (export, next) = (
                    returned,
                    read.map_err(|error| shard.stop_on_unreadable_row(&error))?,
                );
            }
            Ok(())
        };
        let send = access::run_while_authorized(shard, methods::EXPORT_PERSONAL_DATA.callers, &call, send);
        let ended = outbox.produce_and_wait_until_read(shard, send).await;
        outbox.end(ended);
        drop(permit);
    };
    shard.node.tasks.spawn(work.in_current_span());
    Ok(Box::pin(answers))
}

/// A part of the export that is still to be sent.
enum PendingPart {
    Account(Box<v1::PersonalAccount>),
    Changes {
        account: AccountId,
        log: EventLog,
        of_items: bool,
        place: PreviousChangeLocation,
    },
    Items {
        account: AccountId,
        after: Option<Bytes>,
    },
}

struct Export {
    rows: RowView,
    ring: Arc<Keyring>,
    index: u64,
    log_clock: Millis,
    expiry_clock: Millis,
    withheld: BTreeSet<String>,
    with_session_values: bool,
    parts: VecDeque<PendingPart>,
}

/// Whether a collection may hold login secrets. An undeclared collection is assumed to.
fn is_secret_collection(realm: &Realm, collection: &str) -> bool {
    let rules = realm.config.collections.get(collection);
    rules.is_none_or(Collection::is_secret)
}

impl Export {
    /// Lists the parts of the export that are to be sent, and returns the first message.
    fn plan_export(&mut self, person: &AccountId) -> Result<ExportMessage, EngineError> {
        let rows = &self.rows;
        let Some(account) = rows.account(person)?.map(|row| row.value) else {
            return Ok(ExportMessage::default());
        };
        let (credentials, activity) = holdfast_accounts::read_credentials(rows, person)?;
        let mut own = self.personal_account(account, credentials, activity);
        let decisions = rows
            .get::<kind::Consents>(person)?
            .into_iter()
            .flat_map(|row| row.value.decisions);
        own.consents = decisions
            .map(|one| decision_to_message(&rows.realm().id, one))
            .collect();
        let codes = rows
            .get::<kind::VerificationCodes>(person)?
            .into_iter()
            .flat_map(|row| row.value);
        own.pending_identifiers = codes.filter_map(|code| Some(code.pending?.value)).collect();
        let mut ids = vec![person.clone()];
        for remains in rows
            .get::<kind::Remains>(person)?
            .into_iter()
            .flat_map(|row| row.value)
        {
            ids.push(remains.account.id.clone());
            let merge = rows
                .account_header(&remains.account.id)?
                .and_then(|row| row.value.merge);
            let merged = self.personal_account(
                Account {
                    merge,
                    ..remains.account
                },
                remains.credentials,
                remains.activity,
            );
            self.parts.push_back(PendingPart::Account(Box::new(merged)));
        }
        for id in &ids {
            self.queue_history_parts(id)?;
        }
        self.parts.extend(
            ids.into_iter()
                .map(|account| PendingPart::Items { account, after: None }),
        );
        Ok(ExportMessage {
            accounts: vec![own],
            withheld_collections: self
                .withheld
                .iter()
                .filter(|name| !self.shows_item_values(name))
                .cloned()
                .collect(),
            export_time: Some(time::timestamp(self.log_clock)),
            ..ExportMessage::default()
        })
    }

    /// Whether the export shows the values of this secret collection's items. Their keys are
    /// withheld in any case.
    fn shows_item_values(&self, collection: &str) -> bool {
        self.with_session_values && self.rows.realm().config.is_session_collection(collection)
    }

    /// Adds the changes of one account and of its items to the pending parts, and notes which
    /// collections are withheld.
    fn queue_history_parts(&mut self, id: &AccountId) -> Result<(), EngineError> {
        let rows = &self.rows;
        let inventory = rows.get::<kind::Inventory>(id)?;
        let of_items = inventory
            .as_ref()
            .and_then(|row| row.value.newest_event_stamp(row.stamp));
        let newest = rows.account_header(id)?.map(|row| row.stamp);
        // Login events have no index by account, so their whole log is scanned.
        let end = PreviousChangeLocation::Before {
            index: self.index + 1,
            sequence: 0,
        };
        for (log, of_items, place) in [
            (EventLog::Changes, false, newest.map(PreviousChangeLocation::At)),
            (EventLog::Changes, true, of_items.map(PreviousChangeLocation::At)),
            (EventLog::Logins, false, Some(end)),
        ] {
            self.parts.extend(place.map(|place| PendingPart::Changes {
                account: id.clone(),
                log,
                of_items,
                place,
            }));
        }
        let collections = inventory
            .into_iter()
            .flat_map(|row| row.value.collections.into_keys());
        self.withheld.extend(collections.filter(|name| {
            !ItemPlace::new(name, "").is_internal() && is_secret_collection(rows.realm(), name)
        }));
        Ok(())
    }

    fn personal_account(
        &self,
        mut account: Account,
        all: Vec<Credential>,
        activity: LoginActivity,
    ) -> v1::PersonalAccount {
        account.legal_holds.clear();
        v1::PersonalAccount {
            account: Some(accounts::to_message(&self.rows.realm().id, account)),
            credentials: all
                .into_iter()
                .map(|one| credentials::to_message(one, false))
                .collect(),
            activity: Some(credentials::activity_to_message(activity)),
            ..Default::default()
        }
    }

    /// The next message, which may be empty. `None`: the export is complete.
    fn next(&mut self) -> Result<Option<ExportMessage>, EngineError> {
        let mut answer = ExportMessage::default();
        let rest = match self.parts.pop_front() {
            None => return Ok(None),
            Some(PendingPart::Account(account)) => {
                answer.accounts.push(*account);
                None
            }
            Some(PendingPart::Changes {
                account,
                log,
                of_items,
                place,
            }) => {
                let place = self.add_changes(&account, (log, of_items), place, &mut answer)?;
                place.map(|place| PendingPart::Changes {
                    account,
                    log,
                    of_items,
                    place,
                })
            }
            Some(PendingPart::Items { account, after }) => {
                let after = self.add_items(&account, after, &mut answer)?;
                after.is_some().then_some(PendingPart::Items { account, after })
            }
        };
        rest.into_iter().for_each(|rest| self.parts.push_front(rest));
        Ok(Some(answer))
    }

    /// Adds a few changes to `answer`, and returns the position of the next one.
    fn add_changes(
        &self,
        id: &AccountId,
        (log, of_items): (EventLog, bool),
        mut place: PreviousChangeLocation,
        answer: &mut ExportMessage,
    ) -> Result<Option<PreviousChangeLocation>, EngineError> {
        let (realm, log) = (
            self.rows.realm(),
            ChangeLog::open(self.rows.stored(), SHARD, self.index)?.select(log),
        );
        let account = self.rows.account_header(id)?.map(|row| row.value);
        // Only a few per message, because one change of items may have a hundred long keys.
        for _ in 0..16 {
            let (change, older) = match log.older(realm.number, id, of_items, place, ROWS_PER_YIELD)? {
                Found::Change(change, older) => (*change, older),
                Found::NotYet(older) => return Ok(Some(older)),
                Found::Expired => return Ok(None),
            };
            let mut change = changes::to_message(&realm.id, change, account.as_ref());
            change
                .items
                .retain(|item| !is_secret_collection(realm, &item.collection));
            if change.fields != ["legal_holds"] {
                change.fields.retain(|field| field != "legal_holds");
                answer.changes.push(change);
            }
            let Some(older) = older else { return Ok(None) };
            place = older;
        }
        Ok(Some(place))
    }

    /// Adds the next items to the message. Returns the position of the last one, or `None` if there
    /// are no more.
    fn add_items(
        &self,
        id: &AccountId,
        after: Option<Bytes>,
        answer: &mut ExportMessage,
    ) -> Result<Option<Bytes>, EngineError> {
        let (rows, realm, mut bytes) = (&self.rows, self.rows.realm(), 0);
        let is_purged = rows
            .account_header(id)?
            .is_none_or(|row| row.value.state() == AccountState::Deleted);
        let Some(inventory) = rows.get::<kind::Inventory>(id)?.filter(|_| !is_purged) else {
            return Ok(None);
        };
        let inventory = holdfast_accounts::end_stale_sessions(rows, realm, id, inventory.value)?;
        for (count, row) in (1..).zip(item::scan(
            rows.stored(),
            &self.ring,
            realm,
            Scope::Account(id),
            after,
        )) {
            let ScannedItem { position, item } = row?;
            if let Some((key, item)) = item
                && !key.place.is_internal()
                && inventory.has(&key.place.collection, &item, self.expiry_clock)
            {
                let is_withheld = self.withheld.contains(&key.place.collection);
                let has_value = !is_withheld || self.shows_item_values(&key.place.collection);
                let place = if is_withheld {
                    ItemPlace::new(key.place.collection, "")
                } else {
                    key.place
                };
                let mut item = items::to_message(items::item_name(&realm.id, id, &place), item);
                item.value = item.value.filter(|_| has_value);
                bytes += item.encoded_len();
                answer.items.push(item);
            }
            if count >= 4 * ROWS_PER_YIELD || bytes >= MESSAGE_BYTES {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}
