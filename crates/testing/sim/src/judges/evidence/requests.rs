//! Groups the calls of each request, and determines its outcome.

use std::collections::BTreeMap;

use super::NEVER;
use crate::history::{AccountView, History, ImportAction, Input, Operation, Outcome, Output, Reason};

/// All calls of one mutation: those with the same request id and account, or for the same item of
/// an import.
#[derive(Debug)]
pub(crate) struct Request<'h> {
    pub(crate) account: &'h str,
    pub(crate) input: &'h Input,
    /// Sorted by invocation.
    pub(crate) calls: Vec<&'h Operation>,
    pub(crate) invoked: u64,
    /// The time of the first answer that determines the request's outcome. `NEVER` if the outcome
    /// is unknown.
    pub(crate) answered: u64,
    pub(crate) fate: RequestOutcome<'h>,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestOutcome<'h> {
    /// The request took effect, or found that nothing had to change.
    Done {
        revision: u64,
        action: Option<ImportAction>,
        /// The account at the request's revision, if an answer shows it.
        view: Option<&'h AccountView>,
        /// The lowest log index in the request's responses. The request took effect at or before
        /// this index.
        position: Option<u64>,
    },
    /// The request was refused permanently.
    Refused(&'h Reason),
    /// None of the request's calls had an effect.
    Nothing,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl Request<'_> {
    /// Whether the request succeeded, or its outcome is unknown.
    pub(crate) fn may_have_effect(&self) -> bool {
        matches!(self.fate, RequestOutcome::Done { .. } | RequestOutcome::Unknown)
    }

    /// The ids of the request's calls.
    pub(crate) fn call_ids(&self) -> impl Iterator<Item = u64> + '_ {
        self.calls.iter().map(|call| call.id)
    }

    /// The revision that the request certainly created.
    pub(crate) fn created_revision(&self) -> Option<u64> {
        match &self.fate {
            RequestOutcome::Done {
                action: Some(ImportAction::Skipped),
                ..
            } => None,
            RequestOutcome::Done { revision, .. } => Some(*revision),
            RequestOutcome::Refused(_) | RequestOutcome::Nothing | RequestOutcome::Unknown => None,
        }
    }
}

/// Groups the calls of each request.
pub(super) fn group_requests(history: &History) -> Vec<Request<'_>> {
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    enum RequestKey<'h> {
        Named(&'h str, &'h str),
        Item(&'h str, u64),
        Alone(u64),
    }
    let mut groups: BTreeMap<RequestKey<'_>, (&str, Vec<&Operation>)> = BTreeMap::new();
    for operation in &history.operations {
        let Some(account) = operation.input.changed_account() else {
            continue;
        };
        let key = match (&operation.input, &operation.request_id) {
            (Input::ImportItem { import, index, .. }, _) => RequestKey::Item(import, *index),
            // The service deduplicates request ids per account, so the key includes the account.
            (_, Some(id)) => RequestKey::Named(account, id),
            (_, None) => RequestKey::Alone(operation.id),
        };
        groups
            .entry(key)
            .or_insert((account, Vec::new()))
            .1
            .push(operation);
    }
    let mut requests: Vec<Request<'_>> = groups
        .into_values()
        .map(|(account, mut calls)| {
            calls.sort_by_key(|call| (call.invoked, call.id));
            let first = calls[0];
            let (fate, answered) = combined_outcome(&calls);
            Request {
                account,
                input: &first.input,
                invoked: first.invoked,
                answered,
                fate,
                calls,
            }
        })
        .collect();
    requests.sort_by_key(|request| (request.invoked, request.calls[0].id));
    requests
}

/// The outcome that the calls of one request show together, and when it was first known.
fn combined_outcome<'h>(calls: &[&'h Operation]) -> (RequestOutcome<'h>, u64) {
    let mut done: Option<(RequestOutcome<'h>, u64)> = None;
    let mut refused: Option<(RequestOutcome<'h>, u64)> = None;
    let mut unknown = false;
    let mut position: Option<u64> = None;
    let mut shown: Option<&'h AccountView> = None;
    for call in calls {
        let returned = call.returned.unwrap_or(NEVER);
        match &call.outcome {
            Outcome::Ok { output, position: at } => {
                let (revision, action) = match output {
                    Output::Changed { revision, account } => {
                        if account.revision == *revision {
                            shown = shown.or(Some(account));
                        }
                        (*revision, None)
                    }
                    Output::Touched { revision } => (*revision, None),
                    Output::Imported { action, revision } => (*revision, Some(*action)),
                    _ => continue,
                };
                position = [position, *at].into_iter().flatten().min();
                if done.as_ref().is_none_or(|(_, answered)| returned < *answered) {
                    let fate = RequestOutcome::Done {
                        revision,
                        action,
                        view: None,
                        position: None,
                    };
                    done = Some((fate, returned));
                }
            }
            Outcome::DefinitelyNot(reason) if reason.is_recorded_for_retries() => {
                if refused.as_ref().is_none_or(|(_, answered)| returned < *answered) {
                    refused = Some((RequestOutcome::Refused(reason), returned));
                }
            }
            Outcome::DefinitelyNot(_) => {}
            Outcome::Unknown => unknown = true,
        }
    }
    match (done, refused) {
        (Some((RequestOutcome::Done { revision, action, .. }, answered)), _) => {
            let fate = RequestOutcome::Done {
                revision,
                action,
                view: shown,
                position,
            };
            (fate, answered)
        }
        (_, Some(refused)) => refused,
        _ if unknown => (RequestOutcome::Unknown, NEVER),
        _ => (
            RequestOutcome::Nothing,
            calls
                .iter()
                .filter_map(|call| call.returned)
                .min()
                .unwrap_or(NEVER),
        ),
    }
}
