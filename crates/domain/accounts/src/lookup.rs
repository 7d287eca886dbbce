//! Finds an account by one of its identifiers, or by its id in any spelling.

use std::collections::BTreeSet;

use holdfast_markers::planted;
use holdfast_types::{
    Account, AccountId, AccountState, CanonicalIdentifier, Credential, Identifier, IdentifierKind,
    LoginActivity, Realm, RealmConfig, UnverifiedPolicy,
};

use crate::normalize::{
    canonicalize_for_lookup, is_same_identifier, legacy_form_as_typed, other_legacy_forms,
};
use crate::secrets::passkey_claim;
use crate::{Claim, ClaimState, IdentifierRef, Versioned, View, kind};

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq)]
pub enum LookupResult {
    /// The account, and its identifier that matched.
    Found(Box<Account>, Identifier),
    /// No account has the identifier.
    Nothing,
    /// The identifier is reserved for an account whose record does not list it. The claim and the
    /// account were read at different times, so the caller should retry.
    Disagreement,
}

/// Finds the account that an identifier belongs to. `named` is the result of
/// [`canonicalize_for_lookup`](crate::normalize::canonicalize_for_lookup) for `typed`. With
/// `login_only`, only an identifier that may be used to log in matches.
///
/// The claim and the account are separate rows that are read one after the other. A later release
/// may store them in different shards, so there are two views. Usually only one claim is read. More
/// are read if the identifier is unknown or may be stored in an older form.
///
/// # Errors
/// If a row cannot be read.
pub fn look_up<V: View>(
    claims: &V,
    accounts: &V,
    typed: &IdentifierRef,
    named: &CanonicalIdentifier,
    login_only: bool,
    realm: &Realm,
) -> Result<LookupResult, V::Error> {
    let config = &realm.config;
    let as_typed = legacy_form_as_typed(&typed.value, named, realm);
    let others = std::iter::once_with(|| other_legacy_forms(named, realm)).flatten();
    let mut nothing = LookupResult::Nothing;
    for form in as_typed.into_iter().chain([named.clone()]).chain(others) {
        let Some(Versioned {
            value:
                Claim {
                    owner,
                    state: ClaimState::Held { .. },
                },
            ..
        }) = claims.claim(&form)?
        else {
            continue;
        };
        let account = accounts.account(&owner)?.map(|row| row.value);
        let recheck = !planted!("lookup-without-recheck");
        let matched = account.as_ref().and_then(|account| match recheck {
            true => find_identifier(account, &form),
            false => account.identifiers.first(),
        });
        match (matched.cloned(), account) {
            (Some(matched), Some(account))
                if !recheck
                    || is_same_identifier(&matched, named, config)
                        && is_visible_to_lookup(&matched, login_only, config) =>
            {
                return Ok(LookupResult::Found(Box::new(account), matched));
            }
            (Some(_), _) => {}
            (None, _) => nothing = LookupResult::Disagreement,
        }
    }
    Ok(nothing)
}

/// What a person typed to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginName {
    /// The kind of identifier. `None`: an email address, a phone number or a user name.
    pub kind: Option<IdentifierKind>,
    /// The issuer of an external identifier; otherwise empty.
    pub issuer: String,
    /// The text as typed.
    pub value: String,
}

/// Finds the account that a person may log in to with this name. A name that cannot be an
/// identifier belongs to no account.
///
/// # Errors
/// If a row cannot be read.
pub fn look_up_login<V: View>(view: &V, name: &LoginName, realm: &Realm) -> Result<LookupResult, V::Error> {
    // Canonical forms of different kinds never collide, so at most one of these kinds finds an
    // account.
    const LOGIN_KINDS: [IdentifierKind; 3] = [
        IdentifierKind::Email,
        IdentifierKind::Phone,
        IdentifierKind::Username,
    ];
    let kinds: &[IdentifierKind] = match &name.kind {
        Some(kind) => std::slice::from_ref(kind),
        None => &LOGIN_KINDS,
    };
    let mut nothing = LookupResult::Nothing;
    let issuer = &realm.config.username_issuer;
    let may_be_refused_name = !issuer.is_empty() && kinds.contains(&IdentifierKind::Username);
    let last = may_be_refused_name.then_some((IdentifierKind::External, issuer));
    for (kind, issuer) in kinds.iter().map(|kind| (*kind, &name.issuer)).chain(last) {
        let typed = IdentifierRef {
            kind,
            issuer: issuer.clone(),
            value: name.value.clone(),
        };
        let Ok(named) = canonicalize_for_lookup(&typed, &realm.config) else {
            continue;
        };
        match look_up(view, view, &typed, &named, true, realm)? {
            LookupResult::Nothing => {}
            LookupResult::Disagreement => nothing = LookupResult::Disagreement,
            found => return Ok(found),
        }
    }
    Ok(nothing)
}

/// Finds the account that has the passkey with this id.
///
/// # Errors
/// If a row cannot be read.
pub fn look_up_passkey<V: View>(view: &V, raw_id: &[u8]) -> Result<Option<Account>, V::Error> {
    let Some(claim) = view.claim(&passkey_claim(raw_id))? else {
        return Ok(None);
    };
    Ok(view.account(&claim.value.owner)?.map(|row| row.value))
}

/// The credentials of an account with their last uses, and its logins.
///
/// # Errors
/// If a row cannot be read.
pub fn read_credentials<V: View>(
    view: &V,
    id: &AccountId,
) -> Result<(Vec<Credential>, LoginActivity), V::Error> {
    let credentials = view.get::<kind::Credentials>(id)?.map(|row| row.value);
    let activity = view.get::<kind::Activity>(id)?.map(|row| row.value);
    let (mut credentials, activity) = (credentials.unwrap_or_default(), activity.unwrap_or_default());
    activity.fill_password_last_use(&mut credentials);
    Ok((credentials, activity))
}

fn find_identifier<'a>(account: &'a Account, identifier: &CanonicalIdentifier) -> Option<&'a Identifier> {
    let bytes = identifier.claim_bytes();
    let mut identifiers = account.identifiers.iter();
    identifiers.find(|listed| listed.canonical.claim_bytes() == bytes)
}

fn is_visible_to_lookup(identifier: &Identifier, login_only: bool, config: &RealmConfig) -> bool {
    let is_known = match config.unverified {
        UnverifiedPolicy::LookupAndHold => true,
        UnverifiedPolicy::HoldOnly => identifier.verification.is_some(),
    };
    is_known && (identifier.login_enabled || !login_only)
}

/// The account with this id, tombstones included. A UUID matches in upper and in lower case.
///
/// # Errors
/// If a row cannot be read.
pub fn find_account<V: View>(view: &V, id: &AccountId) -> Result<Option<Versioned<Account>>, V::Error> {
    if let Some(found) = view.account(id)? {
        return Ok(Some(found));
    }
    for spelling in id.other_spellings() {
        if let Some(found) = view.account(&spelling)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The account with this id, with its merge undo deadline cleared if it no longer applies.
///
/// # Errors
/// If a row cannot be read.
pub fn read_account<V: View>(view: &V, id: &AccountId) -> Result<Option<Account>, V::Error> {
    let found = find_account(view, id)?;
    found
        .map(|found| clear_obsolete_undo_time(view, found.value))
        .transpose()
}

/// Clears the undo deadline of a merged account if the merge can no longer be undone, because the
/// survivor has since been purged or merged.
///
/// # Errors
/// If a row cannot be read.
pub fn clear_obsolete_undo_time<V: View>(view: &V, mut account: Account) -> Result<Account, V::Error> {
    if let Some(merge) = &mut account.merge
        && merge.undo_time.is_some()
    {
        let survivor = view.account(&merge.survivor)?.map(|row| row.value.state());
        if matches!(survivor, Some(AccountState::Deleted | AccountState::Merged)) {
            merge.undo_time = None;
        }
    }
    Ok(account)
}

/// Follows merges to the final survivor, which is the account itself if it is not merged. The
/// result may lack its personal data. `None`: an account in the chain does not exist, or imported
/// merges form a cycle.
///
/// # Errors
/// If a row cannot be read.
pub fn find_final_survivor<V: View>(view: &V, id: &AccountId) -> Result<Option<Account>, V::Error> {
    let (mut id, mut seen) = (
        stored_spelling_of_id(view, id)?.unwrap_or_else(|| id.clone()),
        BTreeSet::new(),
    );
    while let Some(Versioned { value: account, .. }) = view.account_header(&id)? {
        match &account.merge {
            None => return Ok(Some(account)),
            Some(merge) if seen.insert(id) => id = merge.survivor.clone(),
            Some(_) => break,
        }
    }
    Ok(None)
}

/// The spelling under which this account id is stored, or would be if the account were created.
/// `None` if the id has only one spelling.
pub(crate) fn stored_spelling_of_id<V: View>(
    view: &V,
    id: &AccountId,
) -> Result<Option<AccountId>, V::Error> {
    let others = id.other_spellings();
    if others.is_empty() {
        return Ok(None);
    }
    for spelling in std::iter::once(id.clone()).chain(others) {
        if view.has_account(&spelling)? {
            return Ok(Some(spelling));
        }
    }
    Ok(Some(id.spelling_for_new_account()))
}
