//! Deletes the earlier messages of a person, once the stream has stored the purge.
//!
//! For this, each account has its own NATS subject. The purge message does not name the accounts
//! that were merged into the purged account, but the earlier messages do. A merged account keeps
//! its merge message, from which a lagging consumer learns that the account is gone.
//!
//! Messages are deleted one by one, for two reasons. The server then overwrites them in its files.
//! And a purge of a subject moves the consumers of some releases of the server past other messages.
//!
//! The deletion can be repeated after any interruption. The messages of merged accounts are deleted
//! first, while the messages that name those accounts still exist. Older messages are deleted
//! first, so a merge message never remains after the message that undid the merge is gone.

use std::collections::BTreeSet;

use async_nats::jetstream::stream::{DeleteMessageErrorKind, RawMessageErrorKind, Stream};
use async_nats::jetstream::{self, ErrorCode};
use holdfast_client::v1;
use holdfast_external::{AttemptError, Error};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

/// The characters that are percent-encoded in an ID, because `.` and `*` have a special meaning in
/// a NATS subject.
const PERCENT_ENCODED_CHARS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// `SUBJECT.REALM.ACCOUNT` for the account with this name.
pub(super) fn account_subject(subject: &str, name: &str) -> String {
    let ids = name.split('/').skip(1).step_by(2);
    ids.fold(subject.to_owned(), |subject, id| {
        format!("{subject}.{}", utf8_percent_encode(id, PERCENT_ENCODED_CHARS))
    })
}

/// Whether a change says that its account is purged. In a snapshot, only the state of the included
/// account shows that.
pub(super) fn is_purge(change: &v1::AccountChange) -> bool {
    let is_deleted = |account: &v1::Account| account.state() == v1::AccountState::Deleted;
    match change.kind() {
        v1::ChangeKind::Snapshot => change.account.as_ref().is_some_and(is_deleted),
        kind => kind == v1::ChangeKind::Purged,
    }
}

/// A purge message that the stream has stored.
pub(super) struct PurgeMessage {
    /// The NATS subject of the purged account.
    pub(super) subject: String,
    pub(super) sequence: u64,
}

/// The messages of one NATS subject that precede a purge.
#[derive(Default)]
struct SubjectHistory {
    sequences: Vec<u64>,
    /// The subjects of the accounts that are still merged with this one.
    partners: BTreeSet<String>,
    /// The account's last merge, unless it was undone: the sequence number of the merge message,
    /// and the other account's subject.
    last_merge: Option<(u64, String)>,
}

/// Deletes the messages before the purge, of the purged account and of those merged into it.
pub(super) async fn delete_messages_before_purge(
    stream: &Stream<()>,
    purge: &PurgeMessage,
) -> Result<(), AttemptError> {
    let mut doomed = Vec::new();
    let mut waiting = vec![(purge.subject.clone(), None)];
    while let Some((subject, survivor)) = waiting.pop() {
        let mut found = read_subject_history(stream, &subject, purge.sequence).await?;
        if let Some(survivor) = survivor {
            // Follow a merge only if the messages of both accounts record it.
            let Some((merge, _)) = found.last_merge.filter(|(_, partner)| *partner == survivor) else {
                continue;
            };
            found.sequences.retain(|sequence| *sequence < merge);
            found.partners.remove(&survivor);
        }
        let partners = found
            .partners
            .into_iter()
            .filter(|partner| *partner != purge.subject);
        waiting.extend(partners.map(|partner| (partner, Some(subject.clone()))));
        doomed.push(found.sequences);
    }
    for sequence in doomed.into_iter().rev().flatten() {
        delete_message(stream, sequence).await?;
    }
    Ok(())
}

async fn read_subject_history(
    stream: &Stream<()>,
    subject: &str,
    before: u64,
) -> Result<SubjectHistory, AttemptError> {
    let mut found = SubjectHistory::default();
    let realm = subject.rsplit_once('.').map_or("", |(realm, _)| realm);
    loop {
        let next = found.sequences.last().map_or(1, |last| last + 1);
        let message = match Box::pin(stream.get_first_raw_message_by_subject(subject, next)).await {
            Ok(message) if message.sequence >= before => return Ok(found),
            // A NATS server before 2.9 ignores the subject filter.
            Ok(message) if message.subject.as_str() != subject => {
                let why = "erase=true needs release 2.9 of the NATS server or a later one";
                return Err(AttemptError::Lasting(Error::invalid(why)));
            }
            Ok(message) => message,
            Err(error) => {
                return match error.kind() {
                    RawMessageErrorKind::NoMessageFound => Ok(found),
                    RawMessageErrorKind::JetStream(refusal) => Err(classify_refusal(&refusal)),
                    _ => Err(AttemptError::Passing(format!(
                        "cannot read an earlier message: {error}"
                    ))),
                };
            }
        };
        found.sequences.push(message.sequence);
        let event: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        let change = event.get("data").unwrap_or(&event);
        let Some(other) = change["other_account_id"].as_str() else {
            continue;
        };
        let partner = format!("{realm}.{}", utf8_percent_encode(other, PERCENT_ENCODED_CHARS));
        if change["kind"] == "MERGED" {
            found.last_merge = Some((message.sequence, partner.clone()));
            found.partners.insert(partner);
        } else if change["kind"] == "MERGE_UNDONE" {
            found.last_merge = None;
            found.partners.remove(&partner);
        }
    }
}

async fn delete_message(stream: &Stream<()>, sequence: u64) -> Result<(), AttemptError> {
    let Err(error) = Box::pin(stream.delete_message(sequence)).await else {
        return Ok(());
    };
    let DeleteMessageErrorKind::JetStream(refusal) = error.kind() else {
        return Err(AttemptError::Passing(format!(
            "cannot delete an earlier message: {error}"
        )));
    };
    // The message may have expired since it was read. Servers have several errors for that.
    let read = Box::pin(stream.get_raw_message(sequence)).await;
    if read.is_err_and(|error| error.kind() == RawMessageErrorKind::NoMessageFound) {
        return Ok(());
    }
    Err(classify_refusal(&refusal))
}

fn classify_refusal(refusal: &jetstream::Error) -> AttemptError {
    let why = format!("cannot delete the earlier messages of a purged account: {refusal}");
    if refusal.code() == 400 || refusal.error_code() == ErrorCode::STREAM_MESSAGE_DELETE_FAILED {
        return AttemptError::Lasting(
            Error::invalid(why).hint("the stream must not be sealed or have deny_delete"),
        );
    }
    AttemptError::Passing(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_one_token_without_wildcards() {
        let subject = account_subject("acc.all", "realms/default/accounts/a.b-c_*>");
        assert_eq!(subject, "acc.all.default.a%2Eb-c_%2A%3E");
    }
}
