//! The rows that evaluation reads and writes, identified by typed keys. The storage schema decides
//! how they are stored.

use holdfast_types::{
    Account, AccountId, Caller, CanonicalIdentifier, Credential, LoginActivity, Millis, Realm, RealmNumber,
    RequestId, RetiredSecret, Stamp, VerificationCode,
};

use crate::{Claim, DueAction, Remains, Request, RequestRecord};

/// The feature level that has codes with a purpose, whole passkeys with their claims, used time
/// steps, retired secrets, the revisions that holds keep, and refusals of etags.
pub const SAFEGUARDS_LEVEL: u32 = 3;

/// A row's value, and the stamp of the change that last wrote it. Guards compare the stamp.
#[derive(Debug, Clone, PartialEq)]
pub struct Versioned<T> {
    /// The record.
    pub value: T,
    /// The stamp of the change that last wrote the row.
    pub stamp: Stamp,
}

/// The key of a row within a realm.
///
/// Unequal keys can name the same claim: [`CanonicalIdentifier::claim_bytes`] identifies a claim,
/// and leaves out the kind and the normaliser's version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowKey {
    /// An account.
    Account(AccountId),
    /// The claim on an identifier or a passkey.
    Claim(CanonicalIdentifier),
    /// The result of a request, under the request id.
    Request(RequestKey),
    /// A deadline.
    Due(DueKey),
    /// A realm's own record.
    Realm(RealmNumber),
    /// The credentials of an account.
    Credentials(AccountId),
    /// The logins to an account.
    Activity(AccountId),
    /// The verification codes of an account.
    VerificationCodes(AccountId),
    /// The data with which merges into this account can be undone.
    Remains(AccountId),
    /// The secrets that an account no longer has.
    Retired(AccountId),
    /// A revision of an account that a legal hold keeps.
    Held(AccountId, u64),
}

/// The value of a row.
#[derive(Debug, Clone, PartialEq)]
pub enum Row {
    /// An account.
    Account(Account),
    /// The claim on an identifier.
    Claim(Claim),
    /// The result of a request.
    Request(RequestRecord),
    /// A deadline.
    Due(DueAction),
    /// A realm's own record.
    Realm(Realm),
    /// The credentials of an account, at least one, oldest first.
    Credentials(Vec<Credential>),
    /// The logins to an account.
    Activity(LoginActivity),
    /// The verification codes of an account, at least one, oldest first.
    VerificationCodes(Vec<VerificationCode>),
    /// The data with which merges into one account can be undone: at least one merge, oldest first.
    Remains(Vec<Remains>),
    /// The secrets that an account no longer has, oldest first.
    Retired(Vec<RetiredSecret>),
    /// An account as a legal hold keeps it.
    Held(Account),
}

/// The key of a request record.
///
/// The request's account and its record are stored in the same shard, which writes both at once.
/// So request ids are remembered per account: a retry is recognised only if it names (or derives)
/// the same account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestKey {
    /// The account the request is about.
    pub home: AccountId,
    /// The request id.
    pub request: RequestId,
    /// The sender. Two callers may use the same id.
    pub caller: Caller,
}

impl RequestKey {
    /// The key for the record of this request. `None` if it has no request id.
    pub fn of(request: &Request) -> Option<Self> {
        let id = request.request_id?;
        Some(RequestKey {
            home: request.account.clone(),
            request: id,
            caller: request.caller.clone(),
        })
    }
}

/// The key of a deadline. The row is stored beside the account that it is about. An account can
/// have one deadline for each action.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DueKey {
    /// When the deadline passes, in log time.
    pub deadline: Millis,
    /// The account that the deadline is about.
    pub subject: AccountId,
    /// What happens then.
    pub action: DueAction,
}

/// A consistent view of one realm's applied rows.
pub trait View {
    /// Why a read failed.
    type Error;

    /// The account with this id, tombstones included.
    fn account(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, Self::Error>;

    /// Whether there is an account with this id, or its tombstone.
    fn has_account(&self, id: &AccountId) -> Result<bool, Self::Error> {
        Ok(self.account(id)?.is_some())
    }

    /// The claim on this identifier.
    fn claim(&self, identifier: &CanonicalIdentifier) -> Result<Option<Versioned<Claim>>, Self::Error>;

    /// The record of this request.
    fn request(&self, key: &RequestKey) -> Result<Option<Versioned<RequestRecord>>, Self::Error>;

    /// The action to take at this deadline.
    fn due(&self, key: &DueKey) -> Result<Option<Versioned<DueAction>>, Self::Error>;

    /// The credentials of this account.
    fn credentials(&self, account: &AccountId) -> Result<Option<Versioned<Vec<Credential>>>, Self::Error>;

    /// The logins to this account.
    fn activity(&self, account: &AccountId) -> Result<Option<Versioned<LoginActivity>>, Self::Error>;

    /// The verification codes of this account.
    fn verification_codes(
        &self,
        account: &AccountId,
    ) -> Result<Option<Versioned<Vec<VerificationCode>>>, Self::Error>;

    /// The data with which merges into this account can be undone.
    fn remains(&self, survivor: &AccountId) -> Result<Option<Versioned<Vec<Remains>>>, Self::Error>;

    /// The secrets that this account no longer has. A view without credentials has none.
    fn retired(&self, _account: &AccountId) -> Result<Option<Versioned<Vec<RetiredSecret>>>, Self::Error> {
        Ok(None)
    }

    /// The feature level of the state. A plan has no rows that need a higher one.
    fn feature_level(&self) -> u32 {
        SAFEGUARDS_LEVEL
    }
}
