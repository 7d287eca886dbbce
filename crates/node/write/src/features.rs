//! Determines the newest [`Feature`] that an operation or a realm's rules need.

use holdfast_accounts::{
    ConsumedLoginProof, ExistingAccountEdit, IdentifierChange, IdentifierOperation, ImportMode,
    ItemCondition, ItemStep, Lifecycle, NewAccount, NewRestriction, Operation, Transaction,
};
use holdfast_types::{
    AccountId, CodePurpose, CredentialValue, Feature, PasskeyDetails, RealmConfig, SessionRules,
};

/// The newest of the features whose flag is `true`.
pub fn newest<const N: usize>(features: [(bool, Feature); N]) -> Feature {
    let used = features.into_iter().filter(|(is_used, _)| *is_used);
    used.fold(Feature::Accounts, |newest, (_, feature)| newest.max(feature))
}

/// The feature that all members must support before this operation is proposed.
pub fn required_by_operation(operation: &Operation) -> Feature {
    match operation {
        Operation::Lifecycle(Lifecycle::EndSessions { kept_session: None }) => Feature::Sessions,
        Operation::Lifecycle(Lifecycle::EndSessions { .. }) | Operation::ExpireSession { .. } => {
            Feature::WholeSessions
        }
        _ if operation.required_session().is_some() => Feature::RequiredSessions,
        Operation::ReplaceCredential(new) if new.same_password => Feature::Sessions,
        _ if operation.kept_session().is_some() => Feature::Sessions,
        Operation::Mirror(_) => Feature::Moves,
        _ if operation.moves() => Feature::Moves,
        Operation::Create(account) => required_by_new_account(account),
        Operation::Import {
            account, mode, edit, ..
        } => required_by_new_account(account).max(newest([
            (*mode == ImportMode::Patch, Feature::PatchingImports),
            (*edit != ExistingAccountEdit::default(), Feature::Undo),
        ])),
        Operation::Restore { account, past, .. } => {
            let has_life = !past.legal_holds.is_empty()
                || !past.restriction_actors.is_empty()
                || past.merged_into.is_some();
            required_by_new_account(account).max(newest([(has_life, Feature::Lifecycle)]))
        }
        Operation::Update(update) => newest([(!update.restriction_terms.is_empty(), Feature::Lifecycle)]),
        Operation::Delete { .. } | Operation::Undelete { .. } | Operation::Purge { .. } => Feature::Accounts,
        Operation::ChangeIdentifiers(change) => {
            // A leader of release 0.1.0 would reject the retry of an identifier move as invalid.
            let moves = |change: &IdentifierChange| matches!(change, IdentifierChange::Move { .. });
            newest([(change.changes.iter().any(moves), Feature::IdentifierLife)])
        }
        Operation::AddCredential { etag: Some(_), .. }
        | Operation::RevokeCredential { etag: Some(_), .. }
        | Operation::Lifecycle(
            Lifecycle::AddRestriction(NewRestriction { etag: Some(_), .. })
            | Lifecycle::RemoveRestriction { etag: Some(_), .. },
        ) => Feature::Undo,
        Operation::AddCredential { new, .. } => required_by_credential(&new.value),
        Operation::ReplaceCredential(new) => {
            new.value.as_ref().map_or(Feature::Logins, required_by_credential)
        }
        Operation::RevokeCredential { .. } => Feature::Logins,
        Operation::RecordLogin(login) if login.password.is_some() || login.session.is_some() => {
            let of_session = login
                .session
                .as_deref()
                .filter(|_| login.succeeded)
                .map(required_by_transaction);
            of_session.unwrap_or(Feature::Accounts).max(Feature::WholeLogins)
        }
        Operation::RecordLogin(login) => login
            .used
            .as_ref()
            .map_or(Feature::Logins, |used| required_by_credential_use(used.what)),
        Operation::Identifier(IdentifierOperation::CreateCode(new)) if new.purpose != CodePurpose::Verify => {
            Feature::CodePurposes
        }
        Operation::Identifier(_) => Feature::IdentifierLife,
        Operation::Lifecycle(_) => Feature::Lifecycle,
        Operation::Transact(transaction) => required_by_transaction(transaction),
        Operation::Tidy(_) => Feature::Items,
        Operation::Expire(_) => Feature::RealmItems,
        Operation::Privacy(_) => Feature::Consent,
    }
}

fn required_by_new_account(account: &NewAccount) -> Feature {
    let own = newest([(!account.restriction_terms.is_empty(), Feature::Lifecycle)]);
    let credentials = account
        .credentials
        .iter()
        .map(|one| required_by_credential(&one.new.value));
    credentials.fold(own, Feature::max)
}

fn required_by_credential(value: &CredentialValue) -> Feature {
    match value {
        CredentialValue::Passkey(passkey) if *passkey.details != PasskeyDetails::default() => {
            Feature::WholePasskeys
        }
        _ => Feature::Logins,
    }
}

fn required_by_credential_use(what: ConsumedLoginProof) -> Feature {
    match what {
        ConsumedLoginProof::Passkey {
            backup_state,
            user_verified,
            ..
        } if backup_state.is_some() || user_verified => Feature::WholePasskeys,
        ConsumedLoginProof::Totp { .. } => Feature::UsedSecrets,
        ConsumedLoginProof::Passkey { .. }
        | ConsumedLoginProof::Password
        | ConsumedLoginProof::RecoveryCode { .. } => Feature::Logins,
    }
}

/// The feature that all members must support before this transaction is proposed. For some
/// transactions, earlier releases cannot read the stored request record or recognise a retry. A
/// step in a realm-owned collection needs no newer feature than the collection itself.
fn required_by_transaction(transaction: &Transaction) -> Feature {
    let of_step = |step: &ItemStep| {
        let compares_value = matches!(step.condition, ItemCondition::Value(_));
        let of_action = step.action.feature(step.path, transaction.by_key);
        of_action.max(newest([(compares_value, Feature::RealmItems)]))
    };
    let parts = || transaction.parts.iter();
    let own = newest([
        (true, Feature::Items),
        (
            transaction.by_key || !transaction.parts.is_empty(),
            Feature::Transactions,
        ),
        (transaction.needs_active, Feature::RealmItems),
        (
            parts().any(|part| part.account.as_ref().is_none_or(AccountId::is_realm)),
            Feature::RealmItems,
        ),
    ]);
    let parts = parts().map(|part| required_by_transaction(&part.transaction));
    transaction
        .steps
        .iter()
        .map(of_step)
        .chain(parts)
        .fold(own, Feature::max)
}

/// The feature that all members must support before these rules are proposed. Earlier releases
/// would drop the fields that they do not know.
#[rustfmt::skip]
pub fn required_by_realm_config(config: &RealmConfig) -> Feature {
    let (unset, collections) = (RealmConfig::default(), || config.collections.values());
    newest([
        (config.displace_unverified != unset.displace_unverified, Feature::IdentifierLife),
        (!config.search.is_unused(), Feature::Search),
        (config.login_failures_max != unset.login_failures_max, Feature::Logins),
        (config.login_lockout_ms != unset.login_lockout_ms, Feature::Logins),
        (config.share != unset.share || !config.caller_shares.is_empty(), Feature::Usage),
        (!config.collections.is_empty(), Feature::Items),
        (!config.purposes.is_empty() || config.retention != unset.retention, Feature::Consent),
        (config.passkey_counter_may_reset, Feature::WholePasskeys),
        (config.quarantine_by_kind_ms != unset.quarantine_by_kind_ms, Feature::QuarantineByKind),
        (config.retention.attribute_removals_per_day_max > 0, Feature::IdleTime),
        (config.mirror.is_some() || !config.username_issuer.is_empty(), Feature::Moves),
        (collections().any(|one| one.secret.is_some()), Feature::SecretCollections),
        (collections().any(|one| one.unique_keys), Feature::Transactions),
        (collections().any(|one| one.of_realm.is_some()), Feature::RealmItems),
        (collections().any(|one| one.sessions), Feature::Sessions),
        (collections().any(|one| one.session_rules != SessionRules::default()), Feature::WholeSessions),
    ])
}
