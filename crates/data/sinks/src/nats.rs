//! Publishes changes to a stream of NATS JetStream.
//!
//! A change counts as written once the server has acknowledged it. After a failure, it is sent
//! again with the same message id. The server drops a message whose id it has already received
//! within the stream's duplicate window.
//!
//! It acknowledges such a duplicate, too, even if the first message has been purged since. So a
//! duplicate counts only after a retry or a restart, or if the stream still has the first message.
//!
//! With `erase=true`, a purge counts as written once the person's earlier messages are deleted.

mod connection;
mod erase;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::future::ready;
use std::sync::{Arc, Mutex};

use async_nats::Event;
use async_nats::connection::State;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::{self, Context, ErrorCode};
use async_trait::async_trait;
use futures::future::join_all;
use holdfast_client::v1;
use holdfast_external::{Address, AttemptError, Error, ErrorKind, Notify, Outage};

use self::connection::{check_subject, connect};
use self::erase::PurgeMessage;
use crate::destination::Options;
use crate::encoding::{ChangeFormat, Origin, OutgoingChange, new_unique_name};
use crate::opening;
use crate::sink::{Batch, Sink, Written};

/// Maximum number of changes that await their acknowledgement.
const UNACKNOWLEDGED_CHANGES_MAX: usize = 256;

/// The last error that the server sent, such as a missing permission. Without it, the publisher
/// would only know that the server did not answer.
type LastServerError = Arc<Mutex<Option<String>>>;

/// A sink that publishes to a subject of NATS JetStream.
pub(crate) struct NatsSink {
    /// The URL without user name, password and options, for messages.
    name: String,
    subject: String,
    /// Whether each account has its own subject below `subject`, and a purge deletes messages.
    erases: bool,
    format: ChangeFormat,
    context: Context,
    report: LastServerError,
    outage: Outage,
    notify: Notify,
    /// Whether an earlier run may already have published the upcoming changes before it was killed.
    may_repeat: bool,
    /// Whether the user was told that another command has published the same changes.
    has_reported_duplicates: bool,
}

/// A change that JetStream has not acknowledged yet.
struct PendingChange {
    item: OutgoingChange,
    /// A suffix that makes the message ID new. It is set only if the server dropped the message as
    /// a duplicate, although the stream no longer has the original.
    id_suffix: String,
    /// Whether the message may have been stored although no acknowledgement has come.
    may_be_stored: bool,
}

impl NatsSink {
    /// Connects. Creates a stream if none stores the subject.
    pub(crate) async fn open(
        mut address: Address,
        password: Option<String>,
        options: Options<'_>,
    ) -> Result<Self, Error> {
        let Options {
            connect_timeout,
            notify,
            ..
        } = options;
        let (name, subject) = (address.name(), address.path.clone());
        check_subject(&subject)?;
        let wanted = address.take_option("stream")?;
        let erases = match address.take_option("erase")?.as_deref() {
            None | Some("false") => false,
            Some("true") if !options.is_filtered => true,
            Some("true") => {
                let why = "erase=true needs all purges and merges, so omit --kind, --field and --state";
                return Err(Error::invalid(why));
            }
            Some(_) => return Err(Error::invalid("the option erase must be true or false")),
        };
        let subjects = if erases {
            format!("{subject}.*.*")
        } else {
            subject.clone()
        };
        let report = LastServerError::default();
        let login = connection::connect_options(&mut address, password)?.event_callback({
            let report = report.clone();
            move |event| {
                if let Event::ServerError(error) = event
                    && let Ok(mut last) = report.lock()
                {
                    *last = Some(error.to_string());
                }
                ready(())
            }
        });
        let hosts = address.hosts.split(',');
        let servers: Vec<String> = hosts.map(|host| format!("{}://{host}", address.scheme)).collect();
        let context = opening::retry_first_connect(&name, connect_timeout, notify, || {
            connect(login.clone(), &servers, &subjects, wanted.as_deref(), notify)
        })
        .await?;
        Ok(NatsSink {
            name,
            subject,
            erases,
            format: options.format.unwrap_or(ChangeFormat::CloudEvents),
            context,
            report,
            outage: Outage::new(notify),
            notify,
            may_repeat: options.is_continued,
            has_reported_duplicates: false,
        })
    }

    /// Sends each change once. Returns the changes that must be retried, after a backoff if the
    /// server has failed.
    async fn publish(
        &mut self,
        changes: Vec<PendingChange>,
        origin: &Origin,
    ) -> Result<Vec<PendingChange>, Error> {
        let messages = changes.iter().map(|change| self.build_message(change, origin));
        let messages = messages.collect::<Result<Vec<_>, _>>()?;
        let sent = changes.iter().zip(messages);
        let ended = join_all(sent.map(|(change, message)| self.send(&change.item.change, message))).await;
        let mut unsent = Vec::new();
        let mut last_error = None;
        for (mut change, ended) in changes.into_iter().zip(ended) {
            match ended {
                Ok(ack)
                    if !ack.duplicate
                        || change.may_be_stored
                        || self.has_original_of_duplicate(&ack).await =>
                {
                    self.may_repeat &= ack.duplicate;
                    if self.erases && erase::is_purge(&change.item.change) {
                        self.erase_earlier_messages(&change.item.change, &ack).await?;
                    }
                    continue;
                }
                Ok(_) => change.id_suffix = format!("@{}", new_unique_name()),
                Err(error) if is_too_large(&error) => {
                    self.omit_oversized_account(&mut change.item, &error)?
                }
                Err(error) if is_permanent_error(&error) => {
                    let why = format!("{}: the stream refuses changes: {error}", self.name);
                    return Err(Error::invalid(why).hint("check the settings of the stream"));
                }
                Err(error) => {
                    change.may_be_stored = true;
                    last_error = Some(error);
                }
            }
            unsent.push(change);
        }
        match last_error {
            Some(error) => self.wait_for_reconnect(&error.to_string()).await?,
            None => self.outage.over(),
        }
        Ok(unsent)
    }

    /// Deletes the account's messages that precede its stored purge message.
    async fn erase_earlier_messages(
        &mut self,
        change: &v1::AccountChange,
        ack: &PublishAck,
    ) -> Result<(), Error> {
        let purge = PurgeMessage {
            subject: self.account_subject(change),
            sequence: ack.sequence,
        };
        let stream = self.context.get_stream_no_info(&ack.stream).await;
        let stream =
            stream.map_err(|error| Error::new(ErrorKind::Internal, format!("{}: {error}", self.name)))?;
        loop {
            match erase::delete_messages_before_purge(&stream, &purge).await {
                Ok(()) => return Ok(()),
                Err(AttemptError::Passing(why)) => self.wait_for_reconnect(&why).await?,
                Err(AttemptError::Lasting(error)) => {
                    return Err(opening::add_destination_name(&self.name, error));
                }
            }
        }
    }

    fn account_subject(&self, change: &v1::AccountChange) -> String {
        match self.erases {
            true => erase::account_subject(&self.subject, &change.name),
            false => self.subject.clone(),
        }
    }

    /// Waits before the next attempt, and until there is a connection.
    async fn wait_for_reconnect(&mut self, error: &str) -> Result<(), Error> {
        let report = self.report.lock().ok().and_then(|mut report| report.take());
        let report = report.map_or(String::new(), |report| format!(" ({report})"));
        let why = format!("{}: {error}{report}", self.name);
        if report.to_lowercase().contains("permissions violation") {
            return Err(Error::new(ErrorKind::Denied, why));
        }
        loop {
            self.outage.wait(&why).await;
            if self.context.client().connection_state() == State::Connected {
                return Ok(());
            }
        }
    }

    /// Whether the stream still has the original of a duplicate message. False if that is unknown,
    /// because delivery is at least once.
    async fn has_original_of_duplicate(&mut self, ack: &PublishAck) -> bool {
        let Ok(stream) = self.context.get_stream_no_info(&ack.stream).await else {
            return false;
        };
        let has = Box::pin(stream.get_raw_message(ack.sequence)).await.is_ok();
        if has && !std::mem::replace(&mut self.has_reported_duplicates, true) {
            (self.notify)(&format!(
                "{}: the stream has some of these changes from another command, so they are not stored again",
                self.name
            ));
        }
        has
    }

    /// Removes the account data from a change that is too large for NATS, so that the change does
    /// not block later ones.
    fn omit_oversized_account(&self, item: &mut OutgoingChange, error: &PublishError) -> Result<(), Error> {
        let advice = "raise max_payload of the NATS server, or max_msg_size of the stream";
        let why = format!(
            "{}: a change of {} is too large: {error}",
            self.name, item.change.name
        );
        if item.change.account.take().is_none() {
            return Err(Error::invalid(why).hint(advice));
        }
        item.is_account_omitted = true;
        (self.notify)(&format!(
            "warning: {why}; it is published with account_omitted instead of the account; {advice}"
        ));
        Ok(())
    }

    fn build_message(&self, unsent: &PendingChange, origin: &Origin) -> Result<PublishMessage, Error> {
        let change = &unsent.item.change;
        let id = message_id(&self.account_subject(change), self.format, change, origin) + &unsent.id_suffix;
        let kind = match self.format {
            ChangeFormat::Json => "application/json",
            ChangeFormat::CloudEvents => "application/cloudevents+json",
        };
        let mut payload = Vec::new();
        self.format.encode(unsent.item.clone(), origin, &mut payload)?;
        let message = PublishMessage::build().payload(payload.into());
        Ok(message.message_id(id).header("Content-Type", kind))
    }

    /// Sends a message and waits for its acknowledgement.
    async fn send(
        &self,
        change: &v1::AccountChange,
        message: PublishMessage,
    ) -> Result<PublishAck, PublishError> {
        self.context
            .send_publish(self.account_subject(change), message)
            .await?
            .await
    }
}

#[async_trait]
impl Sink for NatsSink {
    async fn write(&mut self, batch: Batch) -> Result<Written, Error> {
        for group in split_by_distinct_accounts(batch.changes) {
            let unsent = |change: v1::AccountChange| PendingChange {
                item: change.into(),
                id_suffix: String::new(),
                may_be_stored: self.may_repeat,
            };
            let mut unsent: Vec<PendingChange> = group.into_iter().map(unsent).collect();
            while !unsent.is_empty() {
                unsent = self.publish(unsent, &batch.origin).await?;
            }
        }
        Ok(Written::Stored)
    }
}

/// JetStream's error, if it has refused the message.
fn jetstream_error(error: &PublishError) -> Option<&jetstream::Error> {
    error.source()?.downcast_ref()
}

fn is_too_large(error: &PublishError) -> bool {
    error.kind() == PublishErrorKind::MaxPayloadExceeded
        || jetstream_error(error)
            .is_some_and(|refusal| refusal.error_code() == ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM)
}

/// Whether JetStream will always refuse the message. Its error codes are like those of HTTP. A full
/// stream or NATS account is temporary: it gets space when messages expire or are consumed.
fn is_permanent_error(error: &PublishError) -> bool {
    jetstream_error(error).is_some_and(|refusal| {
        refusal.code() == 400 && refusal.error_code() != ErrorCode::ACCOUNT_RESOURCES_EXCEEDED
    })
}

/// Splits changes into groups, in the same order. No group has two changes of the same account. So
/// an account's changes are stored in order, even if some messages of a group must be sent again.
fn split_by_distinct_accounts(changes: Vec<v1::AccountChange>) -> Vec<Vec<v1::AccountChange>> {
    let mut groups: Vec<Vec<v1::AccountChange>> = Vec::new();
    let mut accounts = BTreeSet::new();
    for change in changes {
        let is_new = accounts.insert(change.name.clone());
        match groups.last_mut() {
            Some(group) if is_new && group.len() < UNACKNOWLEDGED_CHANGES_MAX => group.push(change),
            _ => {
                accounts = BTreeSet::from([change.name.clone()]);
                groups.push(vec![change]);
            }
        }
    }
    groups
}

/// The id by which the server recognizes a message that it already has.
///
/// The id has more than the account and its revision:
///
/// - The subject and the format, because the server compares the ids of a whole stream.
/// - The time, because several clusters that publish to the same stream may have the same accounts.
/// - The kind of the change, and whether it comes with the account. An account of a snapshot would
///   otherwise have the same id as its last change, and be dropped if that was published shortly
///   before.
/// - The name of a snapshot, because a new snapshot must publish all accounts again.
fn message_id(subject: &str, format: ChangeFormat, change: &v1::AccountChange, origin: &Origin) -> String {
    let time = change.change_time.unwrap_or_default();
    let image = if change.account.is_some() { "+" } else { "" };
    let snapshot = origin.unique_change_id_suffix(change);
    format!(
        "{subject}@{}@{}@{}@{}.{:09}@{}{image}{snapshot}",
        format as u8, change.name, change.revision, time.seconds, time.nanos, change.kind
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_group_has_an_account_twice() {
        let change = |name: &str| v1::AccountChange {
            name: name.to_owned(),
            ..v1::AccountChange::default()
        };
        let names = ["a", "b", "a", "a", "c", "b"];
        let found: Vec<Vec<String>> = split_by_distinct_accounts(names.map(change).into())
            .into_iter()
            .map(|group| group.into_iter().map(|change| change.name).collect())
            .collect();
        assert_eq!(found, [vec!["a", "b"], vec!["a"], vec!["a", "c", "b"]]);

        let many = (0..600).map(|number| change(&number.to_string())).collect();
        let sizes: Vec<usize> = split_by_distinct_accounts(many).iter().map(Vec::len).collect();
        assert_eq!(sizes, [256, 256, 88]);
        assert!(split_by_distinct_accounts(Vec::new()).is_empty());
    }

    #[test]
    fn an_account_of_a_snapshot_is_not_dropped_for_its_last_change() {
        let updated = v1::AccountChange {
            name: "realms/default/accounts/ann".to_owned(),
            revision: 2,
            kind: v1::ChangeKind::Updated.into(),
            ..v1::AccountChange::default()
        };
        let in_snapshot = v1::AccountChange {
            kind: v1::ChangeKind::Snapshot.into(),
            ..updated.clone()
        };
        let with_image = v1::AccountChange {
            account: Some(v1::Account::default()),
            ..in_snapshot.clone()
        };
        let newer_image = v1::AccountChange {
            account: Some(v1::Account {
                revision: 3,
                ..v1::Account::default()
            }),
            ..in_snapshot.clone()
        };
        let id = |change| message_id("accounts", ChangeFormat::Json, change, &Origin::default());
        let ids = [&updated, &in_snapshot, &with_image].map(id);
        assert_eq!(BTreeSet::from(ids.clone()).len(), 3, "{ids:?}");
        // After a restart, the same change may come with a newer state of the account.
        assert_eq!(id(&newer_image), ids[2]);
    }
}
