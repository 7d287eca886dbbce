//! The requests. They contain values as the caller typed them, and evaluation checks and normalises
//! them. So a retry is recognised even if the realm's rules have changed in the meantime.

mod identifiers;
mod items;
mod moving;
mod privacy;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    AccountId, Actor, AttributeValue, Caller, CredentialId, CredentialValue, Deletion, IdentifierKind,
    ItemPlace, KeptSession, LegalHold, Millis, RealmNumber, RequestId, Secret,
};

use crate::{Lifecycle, RestrictionTerms};

pub use identifiers::{IdentifierOperation, NewVerificationCode, Redemption};
pub use items::{
    Expiry, ItemAction, ItemCleanupStep, ItemCondition, ItemExpiryBatch, ItemStep, Part, SessionAction,
    StepPath, Transaction,
};
pub use moving::{CredentialTimes, ImportedSecrets, MirrorRequest, SourceRow};
pub use privacy::{ChangesToReapply, NewConsent, Privacy, UndecryptableData};

/// One mutation of one account.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// The realm. Must be the one in the [`crate::Context`].
    pub realm: RealmNumber,
    /// The sender. Two callers may use the same request id.
    pub caller: Caller,
    /// Actor and reason.
    pub actor: Actor,
    /// The caller's idempotency key. `None` only for operations that Holdfast starts by itself.
    pub request_id: Option<RequestId>,
    /// The account: chosen by the caller, or derived from the request ([`AccountId::derive`]). A
    /// transaction with parts or by key has a placeholder id, which only determines where the
    /// request record is stored.
    pub account: AccountId,
    /// What to do with the account.
    pub operation: Operation,
}

/// The mutations that a request can make to an account.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Creates an account. Refused if the id is in use or has ever been used.
    Create(NewAccount),
    /// Imports one account of a bulk import.
    Import {
        /// How to treat an existing account.
        mode: ImportMode,
        /// The new content of the account.
        account: NewAccount,
        /// The etag and attribute removals that apply if the account exists.
        edit: ExistingAccountEdit,
    },
    /// Restores one account from an export. UUIDs that differ only in case count as different ids
    /// here, because release 0.1.0 allowed an account for each spelling.
    Restore {
        /// If the account exists, leave it unchanged instead of refusing the item.
        skip_existing: bool,
        /// The account to create.
        account: NewAccount,
        /// The times and the deletion of the account.
        past: RestoredAccountHistory,
    },
    /// Copies or compares one account of a live migration: an import with the mode MIRROR or
    /// COMPARE.
    Mirror(MirrorRequest),
    /// Changes fields other than identifiers.
    Update(Update),
    /// Adds, removes and replaces identifiers atomically.
    ChangeIdentifiers(ChangeIdentifiers),
    /// Starts the grace period after which the account is purged.
    Delete {
        /// If set, the etag that the account must have.
        etag: Option<String>,
    },
    /// Undoes a deletion whose purge is not due yet.
    Undelete {
        /// If set, the etag that the account must have.
        etag: Option<String>,
    },
    /// Deletes personal data permanently and leaves a tombstone. Holdfast sends this when a
    /// deadline is due. It has no request id, because the deadline's row shows whether the purge is
    /// still needed.
    Purge {
        /// The deadline that triggered this purge.
        deadline: Millis,
    },
    /// Adds a credential.
    AddCredential {
        /// The credential's id, derived from the request ([`CredentialId::of_request`]).
        id: CredentialId,
        /// The credential.
        new: NewCredential,
        /// If set, the etag that the account must have.
        etag: Option<String>,
        /// See [`Operation::kept_session`].
        kept_session: Option<KeptSession>,
        /// Whether the other sessions of the account end.
        ends_sessions: bool,
    },
    /// Replaces a credential by another of the same kind.
    ReplaceCredential(ReplaceCredential),
    /// Removes a credential.
    RevokeCredential {
        /// The credential's id.
        id: CredentialId,
        /// If set, the etag that the account must have.
        etag: Option<String>,
        /// See [`Operation::kept_session`].
        kept_session: Option<KeptSession>,
    },
    /// Records a login, and may store its session. The account keeps its revision, unless too many
    /// failures restrict it.
    RecordLogin(Login),
    /// Releases or verifies an identifier.
    Identifier(IdentifierOperation),
    /// Changes the account's restrictions, sessions or legal holds, or purges or merges it.
    Lifecycle(Lifecycle),
    /// Changes items, and optionally the account.
    Transact(Transaction),
    /// Removes some of an account's expired or deleted items, or moves them after a merge. Holdfast
    /// sends this without a request id.
    Tidy(ItemCleanupStep),
    /// Removes some expired items of the realm. Holdfast sends this without a request id.
    Expire(ItemExpiryBatch),
    /// Removes a session at its deadline, or gives it a later one. Holdfast sends this without a
    /// request id.
    ExpireSession {
        /// The session.
        place: ItemPlace,
        /// The deadline that triggered this request.
        deadline: Millis,
    },
    /// Records consent, applies retention, or re-applies an erasure.
    Privacy(Privacy),
}

impl Operation {
    /// Whether the operation may depend on a future deadline, such as the expiry of a verification
    /// code or the end of a grace period. If so, its evaluation is valid only until the log clock
    /// advances.
    pub fn depends_on_log_clock(&self) -> bool {
        matches!(
            self,
            Operation::Undelete { .. }
                | Operation::Purge { .. }
                | Operation::Identifier(_)
                | Operation::Lifecycle(_)
        )
    }

    /// The operation's item transaction, if any. The caller needs the roles that the transaction's
    /// collections require.
    pub fn transaction(&self) -> Option<&Transaction> {
        match self {
            Operation::Transact(transaction) => Some(transaction),
            Operation::RecordLogin(login) => login.session.as_deref(),
            _ => None,
        }
    }

    /// Like [`Self::transaction`], to change it.
    pub fn transaction_mut(&mut self) -> Option<&mut Transaction> {
        match self {
            Operation::Transact(transaction) => Some(transaction),
            Operation::RecordLogin(login) => login.session.as_deref_mut(),
            _ => None,
        }
    }

    /// The session that stays valid when the operation ends the account's other sessions.
    pub fn kept_session(&self) -> Option<&KeptSession> {
        match self {
            Operation::ReplaceCredential(ReplaceCredential { kept_session, .. })
            | Operation::AddCredential { kept_session, .. }
            | Operation::ChangeIdentifiers(ChangeIdentifiers { kept_session, .. })
            | Operation::RevokeCredential { kept_session, .. }
            | Operation::Lifecycle(Lifecycle::EndSessions { kept_session }) => kept_session.as_ref(),
            _ => None,
        }
    }

    /// The session that the operation requires. The operation is refused if that session is not
    /// valid.
    pub fn required_session(&self) -> Option<&ItemPlace> {
        // `EndSessions` is always refused if the session to keep is not valid. Otherwise a user
        // whose session key was just rotated would be logged out together with the other sessions.
        let is_always = matches!(self, Operation::Lifecycle(Lifecycle::EndSessions { .. }));
        let kept = self.kept_session().filter(|kept| kept.is_required || is_always);
        kept.map(|kept| &kept.place)
    }

    /// Whether the operation is subject to the realm's storage quota. Deletions, restrictions and
    /// logins without a session never are.
    pub fn adds_data(&self) -> bool {
        match self {
            Operation::Transact(transaction) => transaction.adds_data(),
            Operation::RecordLogin(login) => login.succeeded && login.session.is_some(),
            Operation::Update(_) | Operation::ChangeIdentifiers(_) => true,
            other => other.creates(),
        }
    }

    /// Whether Holdfast initiates the operation's changes, so that they do not count as account
    /// activity. That includes failed logins, which change the account only to lock it.
    pub(crate) fn is_maintenance(&self) -> bool {
        matches!(
            self,
            Operation::Tidy(_)
                | Operation::Expire(_)
                | Operation::ExpireSession { .. }
                | Operation::RecordLogin(Login { succeeded: false, .. } | Login { session: None, .. })
                | Operation::Lifecycle(Lifecycle::EndRestrictions { .. })
                | Operation::Privacy(Privacy::Retain | Privacy::ExpireAttributes | Privacy::GiveUp(_))
        )
    }

    /// Whether the operation erases data at a person's request. Such operations are allowed even in
    /// a deleted realm.
    pub fn erases(&self) -> bool {
        matches!(
            self,
            Operation::Lifecycle(Lifecycle::PurgeNow { .. })
                | Operation::Privacy(Privacy::Consent(NewConsent { key: None, .. }))
        )
    }

    /// Whether the operation usually creates its account.
    pub fn creates(&self) -> bool {
        if let Operation::Transact(transaction) = self {
            return transaction.creates();
        }
        matches!(
            self,
            Operation::Create(_)
                | Operation::Import { .. }
                | Operation::Restore { .. }
                | Operation::Mirror(MirrorRequest {
                    generation: Some(_),
                    row: SourceRow::Present(_)
                })
        )
    }

    /// Whether the operation imports one account of a bulk import.
    pub fn imports(&self) -> bool {
        matches!(
            self,
            Operation::Import { .. } | Operation::Restore { .. } | Operation::Mirror(_)
        )
    }

    /// Whether the operation only compares an account with its source row. It then writes nothing,
    /// not even a request record.
    pub(crate) fn is_compare_only(&self) -> bool {
        matches!(self, Operation::Mirror(MirrorRequest { generation: None, .. }))
    }

    /// Whether the operation slides (extends) a session. That is idempotent, so it needs no request
    /// record.
    pub fn extends_session(&self) -> bool {
        let is_slide = |step: &ItemStep| matches!(step.action, ItemAction::Session(SessionAction::Slide(_)));
        matches!(self, Operation::Transact(transaction) if transaction.steps.iter().any(is_slide))
    }

    /// Whether the operation is part of a migration: it mirrors, compares, or imports exported
    /// secrets.
    pub fn moves(&self) -> bool {
        match self {
            Operation::Import { account, .. } | Operation::Restore { account, .. } => {
                account.secrets.is_some()
            }
            other => matches!(other, Operation::Mirror(_)),
        }
    }

    /// The exported secrets that the operation imports.
    pub fn secrets_mut(&mut self) -> Option<&mut ImportedSecrets> {
        match self {
            Operation::Import { account, .. } | Operation::Restore { account, .. } => {
                account.secrets.as_deref_mut()
            }
            Operation::Mirror(MirrorRequest {
                row: SourceRow::Present(row),
                ..
            }) => row.0.secrets.as_deref_mut(),
            _ => None,
        }
    }
}

/// How an import treats an existing account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ImportMode {
    /// The import of this account is refused, as [`Operation::Create`] would be.
    Create,
    /// The imported data replaces the account's fixed fields, attributes, labels, restrictions and
    /// identifiers. Anything that the import lacks is removed. Identifiers and restrictions that
    /// stay keep their creation times. An identifier keeps its verification if the import gives
    /// none.
    Upsert,
    /// The account is left unchanged, and the outcome is `Done` with its current revision. A
    /// request for a purged account is refused.
    Skip,
    /// Only the fields for which the import has a value change, and nothing is removed. The import
    /// of an account that does not exist is refused.
    Patch,
    /// Copies accounts from the source database of a live migration. Each row is an
    /// [`Operation::Mirror`].
    Mirror,
    /// Like `Mirror`, but only reports differences. It writes nothing, so it need not match the
    /// realm's migration setting.
    Compare,
}

/// The parts of an import item that apply only to an existing account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExistingAccountEdit {
    /// If set, the account must exist and have this etag.
    pub etag: Option<String>,
    /// Attributes that a patch removes. They need not exist.
    pub remove_attributes: BTreeSet<String>,
    /// Whether the item may remove and shorten restrictions.
    pub lift_restrictions: bool,
}

/// A new account.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NewAccount {
    /// The name shown to people.
    pub display_name: String,
    /// BCP 47 language tag, or empty.
    pub locale: String,
    /// IANA time zone name, or empty.
    pub time_zone: String,
    /// The account's identifiers. The primary one of each kind is the one marked primary, otherwise
    /// the first.
    pub identifiers: Vec<NewIdentifier>,
    /// Attributes by name.
    pub attributes: BTreeMap<String, NewAttribute>,
    /// Labels by name.
    pub labels: BTreeMap<String, String>,
    /// Codes of the account's initial restrictions.
    pub restrictions: BTreeSet<String>,
    /// The expiry and case reference of the restrictions that have them, by code.
    pub restriction_terms: BTreeMap<String, RestrictionTerms>,
    /// The account's credentials. Only imports have them. If the account exists, they replace its
    /// imported credentials of the same kind.
    pub credentials: Vec<ImportedCredential>,
    /// Set if the account comes from an export with secrets.
    pub secrets: Option<Box<ImportedSecrets>>,
}

/// A credential of an imported account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedCredential {
    /// The credential's id. It is derived from the import and its row, so that the credential is
    /// recognised if the row is sent again.
    pub id: CredentialId,
    /// The credential.
    pub new: NewCredential,
}

/// The history of an account to restore, such as its original times and its deletion. A missing
/// time means now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoredAccountHistory {
    /// When the account was created. If this is missing: when its deletion was requested, or now if
    /// there is no deletion.
    pub create_time: Option<Millis>,
    /// The account's deletion, pending or done.
    pub deletion: Option<Deletion>,
    /// When the account's identifiers were added, in the order of [`NewAccount::identifiers`].
    pub identifier_times: Vec<Option<Millis>>,
    /// When the account's attributes were set, by name.
    pub attribute_times: BTreeMap<String, Millis>,
    /// When the account's restrictions were set, by code.
    pub restriction_times: BTreeMap<String, Millis>,
    /// Who set each restriction, by code, if that is known.
    pub restriction_actors: BTreeMap<String, String>,
    /// The account's legal holds.
    pub legal_holds: Vec<LegalHold>,
    /// The account that this one was merged into. A restored merge cannot be undone.
    pub merged_into: Option<AccountId>,
    /// When a takeover of the account was last handled. `None`: never.
    pub secure_time: Option<Millis>,
}

/// An attribute to set. Its update time is the time of the request.
#[derive(Debug, Clone, PartialEq)]
pub struct NewAttribute {
    /// The value.
    pub value: AttributeValue,
    /// The system that supplied the value, or empty.
    pub source: String,
}

/// An identifier that an account has, in any spelling with the same canonical form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentifierRef {
    /// The kind of identifier.
    pub kind: IdentifierKind,
    /// The issuer of an external identifier; otherwise empty.
    pub issuer: String,
    /// The identifier as typed.
    pub value: String,
}

/// An identifier to add.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewIdentifier {
    /// The kind of identifier.
    pub kind: IdentifierKind,
    /// The issuer of an external identifier; otherwise empty.
    pub issuer: String,
    /// The value as its owner typed it.
    pub value: String,
    /// Whether the identifier becomes the primary one of its kind. `None`: the current primary one
    /// stays, or one is chosen. `Some(false)`: it becomes primary only if there is no other
    /// candidate.
    pub primary: Option<bool>,
    /// Whether the identifier may be used to log in. `None`: unchanged if the identifier replaces
    /// itself, otherwise true.
    pub login_enabled: Option<bool>,
    /// Whether the owner proved control of the identifier. `None`: unchanged if the identifier
    /// replaces itself, otherwise unverified.
    pub verification: Option<NewVerification>,
    /// The canonical form, if the identifier comes from an export. It shows which phone number a
    /// spelling without a country code means.
    pub canonical: Option<ExportedCanonicalForm>,
}

/// The canonical form of an identifier in an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportedCanonicalForm {
    /// The canonical text.
    pub text: String,
    /// Version of the rules that produced the text.
    pub normalizer: u32,
}

/// Whether the owner has verified an identifier, according to the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewVerification {
    /// The owner has not proved control.
    Unverified,
    /// The owner has proved control.
    Verified {
        /// The verification method: `[a-z][a-z0-9_]{0,62}`.
        method: String,
        /// When control was proved. `None`: now.
        time: Option<Millis>,
    },
}

/// A change of fields other than identifiers. Fields that are `None` and attributes that are not
/// named stay unchanged.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Update {
    /// If set, the etag that the account must have.
    pub etag: Option<String>,
    /// New display name.
    pub display_name: Option<String>,
    /// New language tag.
    pub locale: Option<String>,
    /// New time zone.
    pub time_zone: Option<String>,
    /// The new labels, which replace all current ones.
    pub labels: Option<BTreeMap<String, String>>,
    /// The codes of the new restrictions, which replace all current ones. Restrictions that stay
    /// keep their creation time, and their terms unless the request has new ones.
    pub restrictions: Option<BTreeSet<String>>,
    /// The expiry and case reference of the restrictions that have them, by code.
    pub restriction_terms: BTreeMap<String, RestrictionTerms>,
    /// Attributes to set.
    pub set_attributes: BTreeMap<String, NewAttribute>,
    /// Attributes to remove. They need not exist.
    pub remove_attributes: BTreeSet<String>,
    /// The codes of the restrictions that the update may remove or shorten.
    pub lift_restrictions: BTreeSet<String>,
}

impl Update {
    /// Whether only restrictions change. That is allowed while a deletion is pending.
    pub(crate) fn changes_only_restrictions(&self) -> bool {
        let texts = [&self.display_name, &self.locale, &self.time_zone];
        texts.iter().all(|text| text.is_none())
            && self.labels.is_none()
            && self.set_attributes.is_empty()
            && self.remove_attributes.is_empty()
    }
}

/// An atomic change of identifiers. No identifier may occur in two changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChangeIdentifiers {
    /// If set, the etag that the account must have.
    pub etag: Option<String>,
    /// The changes, 1 to 64. A refusal's index is a position in this list.
    pub changes: Vec<IdentifierChange>,
    /// See [`Operation::kept_session`].
    pub kept_session: Option<KeptSession>,
}

/// One change of an account's identifiers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdentifierChange {
    /// Adds an identifier.
    Add(NewIdentifier),
    /// Removes an identifier. If it was primary, the oldest remaining one of its kind becomes
    /// primary.
    Remove(IdentifierRef),
    /// Replaces an identifier by another of the same kind. The new one is primary if the old one
    /// was, unless the request says otherwise. Both may be the same identifier, which changes its
    /// spelling, flags or verification. If the new identifier is only a phone number as typed,
    /// without flags, the realm's current rules decide which number it means. That holds even if
    /// the account already has a number with this spelling.
    Replace {
        /// The current identifier.
        old: IdentifierRef,
        /// The new identifier.
        new: NewIdentifier,
    },
    /// Takes an identifier from another account, which may be waiting for its purge. The identifier
    /// keeps its spelling, flags and verification, but is primary only if there is no other of its
    /// kind.
    Move {
        /// The account that has the identifier.
        from: AccountId,
        /// The identifier.
        identifier: IdentifierRef,
    },
}

/// A credential to add.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCredential {
    /// The name by which the owner knows the credential, or empty.
    pub display_name: String,
    /// The value that logins are verified against. Recovery codes start unused.
    pub value: CredentialValue,
}

/// The replacement of a credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplaceCredential {
    /// The id of the credential to replace.
    pub id: CredentialId,
    /// If set, the etag that the credential must have.
    pub etag: Option<String>,
    /// The credential's new name, or empty.
    pub display_name: String,
    /// The new value. `None`: only the name changes.
    pub value: Option<CredentialValue>,
    /// Whether the value is only another hash of the same password.
    pub same_password: bool,
    /// See [`Operation::kept_session`].
    pub kept_session: Option<KeptSession>,
}

/// A login to record.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Login {
    /// Whether the login succeeded.
    pub succeeded: bool,
    /// How the person logged in: `[a-z][a-z0-9_]{0,62}`.
    pub method: String,
    /// The time of the login. `None`: now.
    pub time: Option<Millis>,
    /// The credential that this login uses up. If it was used before, the request is refused.
    pub used: Option<UsedCredential>,
    /// The password, if the login checked one in addition to the credential in `used`.
    pub password: Option<UsedCredential>,
    /// The session to store if the login succeeded. The account must then be active.
    pub session: Option<Box<Transaction>>,
    /// The first factor, unless `password` is that.
    pub first_factor: FirstFactor,
    /// Whether the caller has verified a second factor that Holdfast does not store.
    pub has_own_second_factor: bool,
    /// Why the login needs no second factor: `[a-z][a-z0-9_]{0,62}`.
    pub waiver: Option<String>,
    /// Whether the request records a past login, and so grants no access.
    pub is_past: bool,
}

/// What a request says about the factor before the one that it reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum FirstFactor {
    /// Nothing.
    #[default]
    Unknown,
    /// The token of a [`PendingLogin`](crate::PendingLogin).
    Pending(Secret<String>),
    /// The caller has just verified one.
    Verified,
}

/// The credential of a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedCredential {
    /// The credential's id.
    pub id: CredentialId,
    /// If set, the etag that the credential must have.
    pub etag: Option<String>,
    /// What the login has consumed.
    pub what: ConsumedLoginProof,
}

/// What a login consumes, so that it cannot be replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumedLoginProof {
    /// A password. Nothing is consumed, because it can be used again.
    Password,
    /// A value of a passkey's signature counter.
    Passkey {
        /// The new value, which must be higher than the last one.
        sign_count: u32,
        /// Whether the passkey is now backed up to another device. `None`: unknown.
        backup_state: Option<bool>,
        /// Whether the authenticator has verified its user.
        user_verified: bool,
    },
    /// A recovery code.
    RecoveryCode {
        /// The position of the code in the credential, from 0.
        index: u32,
    },
    /// A code of an authenticator app.
    Totp {
        /// The time step of the code, which must be later than the last one.
        time_step: u64,
    },
}
