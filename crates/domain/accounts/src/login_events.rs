//! Login events: logins, failed logins, and the end of sessions.
//!
//! No operation makes these events. They follow from the request and from the rows that it wrote,
//! so no way of ending a session can lack one. A session has ended if no written item has its ID
//! any more, which is why a rotation makes no event.

use holdfast_types::{Account, AccountId, Actor, Caller, Item, Realm, RequestId, SessionId, SessionStamp};

use crate::draft::{OpResult, PlanDraft};
use crate::operation::LOCKED_OUT;
use crate::{ChangeEvent, ChangeKind, FirstFactor, ItemKey, Lifecycle, Login, Operation, RowKey, View};

/// What a login event says. It never has a session's key or value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoginDetails {
    /// The method of a login.
    pub method: String,
    /// Whether the method followed a first factor.
    pub is_second_factor: bool,
    /// Why the login needed no second factor, or empty.
    pub waiver: String,
    /// The collection of the sessions, or empty.
    pub collection: String,
    /// The one session that began or ended.
    pub session: Option<SessionId>,
    /// The session that stays valid although all others ended.
    pub kept_session: Option<SessionId>,
    /// Why the sessions ended.
    pub cause: Option<SessionEndCause>,
}

/// Why sessions ended. The numbers are stored, and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEndCause {
    /// The session was deleted by its key.
    Logout = 1,
    /// A request ended the session by its ID, or all sessions.
    Request = 2,
    /// The session timed out.
    Expiry = 3,
    /// A login needed its place.
    Eviction = 4,
    /// A token was used again after its rotation.
    TokenReuse = 5,
    /// A new session was stored under the same key.
    Replacement = 6,
    /// The account got a restriction.
    Restriction = 7,
    /// A credential changed.
    CredentialChange = 8,
    /// An identifier changed.
    IdentifierChange = 9,
    /// A takeover was handled.
    Takeover = 10,
    /// The account or the realm was deleted.
    Deletion = 11,
    /// The account was merged, or a merge was undone.
    Merge = 12,
    /// The cluster was restored.
    Restore = 13,
}

impl SessionEndCause {
    /// Every cause.
    pub const ALL: [Self; 13] = [
        Self::Logout,
        Self::Request,
        Self::Expiry,
        Self::Eviction,
        Self::TokenReuse,
        Self::Replacement,
        Self::Restriction,
        Self::CredentialChange,
        Self::IdentifierChange,
        Self::Takeover,
        Self::Deletion,
        Self::Merge,
        Self::Restore,
    ];
}

/// The sessions of one account and collection that a plan has removed.
pub(crate) struct SessionEnd {
    account: AccountId,
    collection: String,
    /// `None`: all of them.
    session: Option<SessionId>,
    cause: SessionEndCause,
}

/// The events for the end of all sessions of a realm: one for each collection that asks.
pub fn realm_sessions_ended(
    realm: &Realm,
    cause: SessionEndCause,
    actor: &Actor,
    caller: Option<&Caller>,
) -> impl Iterator<Item = ChangeEvent> {
    realm.config.collections_with_session_events().map(move |name| {
        let details = LoginDetails {
            collection: name.clone(),
            cause: Some(cause),
            ..LoginDetails::default()
        };
        new_event(
            ChangeKind::SessionsEnded,
            AccountId::realm(),
            details,
            (actor, caller, None),
        )
    })
}

fn new_event(
    kind: ChangeKind,
    account: AccountId,
    details: LoginDetails,
    (actor, caller, request_id): (&Actor, Option<&Caller>, Option<RequestId>),
) -> ChangeEvent {
    ChangeEvent {
        kind,
        account,
        revision: 0,
        fields: Vec::new(),
        identifier_kinds: Vec::new(),
        // The reason is free text, and these events go to systems that need none.
        actor: Actor {
            reason: String::new(),
            ..actor.clone()
        },
        caller: caller.cloned(),
        request_id,
        previous: None,
        other_account: None,
        items: Vec::new(),
        login: Some(Box::new(details)),
    }
}

impl<V: View> PlanDraft<'_, V> {
    /// Removes a session, and names the cause for its event. Expiry takes precedence.
    pub(crate) fn end_session(&mut self, key: &ItemKey, cause: SessionEndCause) -> OpResult<(), V> {
        let session = match self.ctx.realm.config.collections.get(&key.place.collection) {
            Some(rules) if rules.session_events => {
                self.item_row_even_if_expired(key)?.and_then(|old| old.session)
            }
            _ => None,
        };
        self.set_item(key, None)?;
        let Some(session) = session else { return Ok(()) };
        for end in &mut self.working_set.session_ends {
            if end.session == Some(session.id) && end.cause != SessionEndCause::Expiry {
                end.cause = cause;
            }
        }
        Ok(())
    }

    /// Notes that an item is removed or overwritten, in a collection that asks for events.
    pub(crate) fn note_session_write(&mut self, key: &ItemKey, old: &Item, is_overwritten: bool) {
        let ItemKey { account, place } = key;
        // Sessions that ended all at once have had their event.
        let is_reported = self.inventory(account).has_deleted(&place.collection, old);
        let Some(session) = old.session.filter(|_| !is_reported) else {
            return;
        };
        let cause = match is_overwritten {
            _ if old.has_expired(self.ctx.log_clock) => SessionEndCause::Expiry,
            true => SessionEndCause::Replacement,
            false => SessionEndCause::Logout,
        };
        self.note_end(account, &place.collection, Some(session.id), cause);
    }

    /// Notes that a request has emptied one collection of an account.
    pub(crate) fn note_emptied_collection(&mut self, ItemKey { account, place }: &ItemKey) {
        let rules = self.ctx.realm.config.collections.get(&place.collection);
        if rules.is_some_and(|rules| rules.session_events) {
            self.note_end(account, &place.collection, None, SessionEndCause::Request);
        }
    }

    /// Notes the end of the account's sessions, if it has any and this change ends them.
    pub(crate) fn note_account_change(
        &mut self,
        kind: ChangeKind,
        before: &Account,
        after: &Account,
    ) -> OpResult<(), V> {
        let realm = self.ctx.realm;
        for name in realm.config.collections_with_session_events() {
            if SessionStamp::of(realm, before) == SessionStamp::of(realm, after) {
                break;
            }
            self.load_account_inventory(&after.id)?;
            if self.had_items(&after.id, name) {
                let cause = self.cause_of_account_change(kind, before, after);
                self.note_end(&after.id, name, None, cause);
            }
        }
        Ok(())
    }

    fn cause_of_account_change(
        &self,
        kind: ChangeKind,
        before: &Account,
        after: &Account,
    ) -> SessionEndCause {
        let mut bans = after.restrictions.iter().filter(|one| one.code != LOCKED_OUT);
        let credentials = RowKey::Credentials(after.id.clone());
        match self.request.operation {
            Operation::Lifecycle(Lifecycle::Secure(_)) => SessionEndCause::Takeover,
            _ if kind.involves_two_accounts() => SessionEndCause::Merge,
            _ if after.deletion.is_some() && after.deletion != before.deletion => SessionEndCause::Deletion,
            _ if bans.any(|ban| !before.restrictions.contains(ban)) => SessionEndCause::Restriction,
            _ if self.pending_write(&credentials).is_some() => SessionEndCause::CredentialChange,
            _ if after.identifiers != before.identifiers => SessionEndCause::IdentifierChange,
            _ => SessionEndCause::Request,
        }
    }

    fn note_end(
        &mut self,
        account: &AccountId,
        collection: &str,
        session: Option<SessionId>,
        cause: SessionEndCause,
    ) {
        // A transaction may write a session twice. The last write decides the cause.
        let ends = &mut self.working_set.session_ends;
        ends.retain(|end| (&end.account, &end.collection[..], end.session) != (account, collection, session));
        ends.push(SessionEnd {
            account: account.clone(),
            collection: collection.to_owned(),
            session,
            cause,
        });
    }

    /// The plan's login events. Call this before its items are flushed.
    pub(crate) fn take_login_events(&mut self, account: &AccountId) -> Vec<ChangeEvent> {
        let request = self.request;
        let origin = (&request.actor, Some(&request.caller), request.request_id);
        let mut events = Vec::new();
        for end in std::mem::take(&mut self.working_set.session_ends) {
            if let Some((kind, details)) = self.describe_end(&end) {
                events.push(new_event(kind, end.account, details, origin));
            }
        }
        if self.ctx.realm.config.login_events
            && let Operation::RecordLogin(login) = &request.operation
            && !login.is_past
        {
            let (kind, details) = self.describe_login(login);
            events.push(new_event(kind, account.clone(), details, origin));
        }
        events
    }

    /// `None` if the session lives on, perhaps under another key.
    fn describe_end(&self, end: &SessionEnd) -> Option<(ChangeKind, LoginDetails)> {
        let mut written = self.written_sessions();
        let (kind, kept_session) = match end.session {
            Some(id) if written.any(|(_, other)| other == id) => return None,
            Some(_) => (ChangeKind::SessionEnded, None),
            None => {
                let kept = self.request.operation.kept_session();
                let kept = kept.filter(|kept| kept.place.collection == end.collection);
                let key = kept.map(|kept| ItemKey::new(&end.account, &kept.place));
                let found = written.find(|(other, _)| Some(*other) == key.as_ref());
                (ChangeKind::SessionsEnded, found.map(|(_, id)| id))
            }
        };
        let details = LoginDetails {
            collection: end.collection.clone(),
            session: end.session,
            kept_session,
            cause: Some(end.cause),
            ..LoginDetails::default()
        };
        Some((kind, details))
    }

    fn describe_login(&self, login: &Login) -> (ChangeKind, LoginDetails) {
        let mut details = LoginDetails {
            method: login.method.clone(),
            is_second_factor: login.first_factor != FirstFactor::Unknown,
            ..LoginDetails::default()
        };
        if !login.succeeded {
            return (ChangeKind::LoginFailed, details);
        }
        details.is_second_factor |= login.password.is_some() && login.used.is_some();
        details.waiver = login.waiver.clone().unwrap_or_default();
        let step = login.session.as_ref().and_then(|session| session.steps.first());
        let is_new = |key: &ItemKey| step.is_some_and(|step| step.place == key.place);
        if let Some((key, id)) = self.written_sessions().find(|(key, _)| is_new(key)) {
            (details.collection, details.session) = (key.place.collection.clone(), Some(id));
        }
        (ChangeKind::LoggedIn, details)
    }
}
