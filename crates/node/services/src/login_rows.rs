//! ListCredentials, GetLoginRecord and BeginLogin: an account, with its credentials and logins.

use std::time::Duration;

use holdfast_accounts::{self as accounts, LookupResult, PendingLogin, Row, RowKey, Versioned, View};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{RowView, migrations};
use holdfast_types::{
    Account, AccountId, AccountState, Credential, Identifier, LoginActivity, Millis, SessionStamp,
    requires_second_factor,
};
use holdfast_wire::convert::credentials::{self as messages, LoginAccountSelector};
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::convert::time;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

/// A view that prefetches the credentials and the activity together with their account. So a login
/// waits for the disk at most twice: for the identifier's index row, and for the other rows.
struct LoginRows<'r> {
    rows: &'r RowView,
}

impl View for LoginRows<'_> {
    type Error = EngineError;

    fn row(&self, name: &RowKey) -> Result<Option<Versioned<Row>>, EngineError> {
        self.rows.row(name)
    }

    fn account(&self, id: &AccountId) -> Result<Option<Versioned<Account>>, EngineError> {
        let account = self.rows.account(id)?;
        // The account may exist on disk although it is not cached. Request its other rows too, so
        // that one disk fetch gets them all.
        if account.is_none() {
            self.rows.prefetch_row(&RowKey::Credentials(id.clone()))?;
            self.rows.prefetch_row(&RowKey::Activity(id.clone()))?;
        }
        Ok(account)
    }
}

/// The stored data that a login needs.
struct LoginData {
    account: Account,
    matched: Option<Identifier>,
    credentials: Vec<Credential>,
    activity: LoginActivity,
}

/// Why there is no account to log in to.
enum LoginLookupError {
    /// The account does not exist (`None`), or cannot be read in this state.
    Account(Option<AccountState>),
    Identifier,
    /// An identifier's index row and its account disagree. See [`LookupResult::Disagreement`].
    Disagreement,
    Passkey,
    /// The passkey index is still being built after an upgrade, so the passkey may exist.
    PasskeyIndex,
    PendingLogin,
}

impl LoginRows<'_> {
    fn read_login_data(
        &self,
        wanted: &LoginAccountSelector,
    ) -> Result<Result<LoginData, LoginLookupError>, EngineError> {
        let (account, matched) = match self.find_login_account(wanted)? {
            Ok(found) => found,
            Err(missing) => return Ok(Err(missing)),
        };
        let (credentials, activity) = accounts::read_credentials(self, &account.id)?;
        Ok(Ok(LoginData {
            account,
            matched,
            credentials,
            activity,
        }))
    }

    fn find_login_account(
        &self,
        wanted: &LoginAccountSelector,
    ) -> Result<Result<(Account, Option<Identifier>), LoginLookupError>, EngineError> {
        Ok(match wanted {
            LoginAccountSelector::Passkey(raw_id) => match accounts::look_up_passkey(self, raw_id)? {
                Some(account) => Ok((account, None)),
                None if migrations::passkeys::is_complete(self.rows.stored())? => {
                    Err(LoginLookupError::Passkey)
                }
                None => Err(LoginLookupError::PasskeyIndex),
            },
            LoginAccountSelector::Known(id) => match accounts::find_account(self, id)?.map(|row| row.value) {
                Some(account) if account.state() != AccountState::Deleted => Ok((account, None)),
                other => Err(LoginLookupError::Account(other.map(|account| account.state()))),
            },
            LoginAccountSelector::Pending(None) => Err(LoginLookupError::PendingLogin),
            LoginAccountSelector::Pending(Some(pending)) => match self.account(&pending.account)? {
                Some(row) if pending.is_authentic(self.rows.realm(), &row.value) => Ok((row.value, None)),
                _ => Err(LoginLookupError::PendingLogin),
            },
            LoginAccountSelector::Typed(name) => {
                match accounts::look_up_login(self, name, self.rows.realm())? {
                    LookupResult::Found(account, matched) => Ok((*account, Some(matched))),
                    LookupResult::Nothing => Err(LoginLookupError::Identifier),
                    LookupResult::Disagreement => Err(LoginLookupError::Disagreement),
                }
            }
        })
    }
}

impl LoginLookupError {
    fn into_failure(self) -> Failure {
        match self {
            LoginLookupError::Account(state) => Problem::account_not_readable(state).into(),
            LoginLookupError::Identifier | LoginLookupError::Disagreement => Failure::new(
                Reason::IdentifierNotFound,
                "no account that can be logged in to matches this identifier",
            ),
            LoginLookupError::Passkey => Failure::new(
                Reason::CredentialNotFound,
                "no account has a passkey with this id",
            ),
            LoginLookupError::PendingLogin => Problem::pending_login_not_found().into(),
            LoginLookupError::PasskeyIndex => {
                let why = "the leader is still indexing the passkeys; until then, name the account";
                let problem = Problem::new(Reason::IndexNotReady, why);
                problem.retry_after(Duration::from_secs(1)).into()
            }
        }
    }
}

pub(super) async fn read_credential_list(
    shard: &Shard,
    read: messages::ListCredentials,
    deadline: Deadline,
) -> Result<v1::ListCredentialsResponse, Failure> {
    let fresh = fresh_rows(shard, &read.realm, &read.freshness, deadline)
        .await?
        .with_read_mask(None);
    let wanted = LoginAccountSelector::Known(read.account);
    let login = fresh.read(|rows| LoginRows { rows }.read_login_data(&wanted));
    let login = login.await?.map_err(LoginLookupError::into_failure)?;
    let credentials = login.credentials.into_iter();
    Ok(v1::ListCredentialsResponse {
        credentials: credentials
            .map(|credential| messages::to_message(credential, false))
            .collect(),
        activity: Some(messages::activity_to_message(login.activity)),
        consistency_token: fresh.token(),
    })
}

pub(super) async fn login_record(
    shard: &Shard,
    mut read: messages::GetLoginRecord,
    deadline: Deadline,
) -> Result<v1::GetLoginRecordResponse, Failure> {
    let mut again = true;
    loop {
        let fresh = fresh_rows(shard, &read.realm, &read.freshness, deadline)
            .await?
            .with_read_mask(read.mask.as_ref());
        let login = fresh.read(|rows| LoginRows { rows }.read_login_data(&read.account));
        let mut login = match login.await? {
            Ok(login) => login,
            // The identifier's index row and its account disagree, so retry as a linearizable read.
            Err(LoginLookupError::Disagreement) if again => {
                again = false;
                read.freshness = Freshness::default();
                continue;
            }
            Err(missing) => return Err(missing.into_failure()),
        };
        let mut first_method = String::new();
        if let LoginAccountSelector::Pending(Some(pending)) = &read.account {
            if !pending.is_open(&login.activity, now(&fresh)?) {
                return Err(LoginLookupError::PendingLogin.into_failure());
            }
            // A service that checked codes during a lockout could reveal which one is right.
            require_active(&login.account)?;
            first_method.clone_from(&pending.method);
        }
        let second_factor_required = Some(requires_second_factor(&login.credentials));
        let is_wanted = |credential: &Credential| read.kinds.contains(&credential.value.kind());
        login.credentials.retain(is_wanted);
        return Ok(v1::GetLoginRecordResponse {
            consistency_token: fresh.token(),
            session_stamp: fresh.session_stamp(&login.account),
            second_factor_required,
            first_method,
            ..messages::login_record(
                &fresh.realm().id,
                login.account,
                login.matched,
                login.credentials,
                login.activity,
                read.mask.as_ref(),
            )
        });
    }
}

pub(super) async fn begin_login(
    shard: &Shard,
    begin: messages::BeginLogin,
    deadline: Deadline,
) -> Result<v1::BeginLoginResponse, Failure> {
    let fresh = fresh_rows(shard, &begin.realm, &Freshness::default(), deadline)
        .await?
        .with_read_mask(None);
    let wanted = LoginAccountSelector::Known(begin.account);
    let login = fresh.read(|rows| LoginRows { rows }.read_login_data(&wanted));
    let login = login.await?.map_err(LoginLookupError::into_failure)?;
    require_active(&login.account)?;
    if begin.stamp != SessionStamp::of(fresh.realm(), &login.account) {
        let why = "the account's sessions have ended since this stamp was read; begin the login again";
        return Err(Failure::new(Reason::SessionStampOutdated, why));
    }
    let pending = PendingLogin::issue(
        fresh.realm(),
        &login.account,
        &login.activity,
        &begin.method,
        now(&fresh)?,
    );
    Ok(v1::BeginLoginResponse {
        pending_login: pending.token().0,
        expire_time: Some(time::timestamp(pending.end)),
    })
}

fn require_active(account: &Account) -> Result<(), Problem> {
    match account.state() {
        AccountState::Active => Ok(()),
        state => {
            let why = "the account is locked, restricted or deleted, so nobody can log in to it";
            Err(Problem::new(Reason::StateForbids, why).fact("state", state.name()))
        }
    }
}

/// The time that the leader would give a write.
fn now(fresh: &FreshRows<'_>) -> Result<Millis, Failure> {
    Ok(fresh.log_clock()?.max(fresh.now()))
}
