//! The size of an account's record: a sum over its fields. Unlike the length of an encoding, it is
//! the same in every release and on every node.

use holdfast_types::{Account, AccountState, AttributeValue, Identifier, Usage};

/// Added for the record and for each identifier, attribute, label, restriction and legal hold. It
/// stands for their times, flags and framing.
pub(crate) const OVERHEAD_BYTES: u64 = 16;

/// The size of an account in bytes, as `RealmConfig::max_record_bytes` limits it. It is the sum of
///
/// - the length of each text and byte string, where an identifier counts as typed and in its
///   canonical form;
/// - 8 for each number or time that is the value of an attribute, and 1 for each boolean;
/// - 8 for each text in a list;
/// - 16 for the record and for each identifier, attribute, label, restriction and legal hold.
pub fn record_bytes(account: &Account) -> u64 {
    let texts = [
        account.id.as_str(),
        &account.display_name,
        &account.locale,
        &account.time_zone,
    ];
    let attributes = account.attributes.iter().map(|(name, attribute)| {
        OVERHEAD_BYTES + len(name) + len(&attribute.source) + value_bytes(&attribute.value)
    });
    let labels = account
        .labels
        .iter()
        .map(|(name, value)| OVERHEAD_BYTES + len(name) + len(value));
    let legal_holds = account
        .legal_holds
        .iter()
        .map(|hold| OVERHEAD_BYTES + len(&hold.case_reference) + len(&hold.actor));
    OVERHEAD_BYTES
        + texts.into_iter().map(len).sum::<u64>()
        + account.identifiers.iter().map(identifier_bytes).sum::<u64>()
        + attributes.sum::<u64>()
        + labels.sum::<u64>()
        + protective_bytes(account)
        + legal_holds.sum::<u64>()
}

/// The part of [`record_bytes`] that restrictions and the verifications of identifiers take.
pub(crate) fn protective_bytes(account: &Account) -> u64 {
    let restrictions = account.restrictions.iter().map(|restriction| {
        OVERHEAD_BYTES + len(&restriction.code) + len(&restriction.actor) + len(&restriction.case_reference)
    });
    let proofs = account.identifiers.iter().flat_map(|one| &one.verification);
    restrictions.chain(proofs.map(|proof| len(&proof.method))).sum()
}

/// What an account adds to the usage of its realm, without its items.
pub fn usage_of(account: &Account) -> Usage {
    if matches!(account.state(), AccountState::Deleted | AccountState::Merged) {
        return Usage::default();
    }
    Usage {
        accounts: 1,
        held_accounts: i64::from(!account.legal_holds.is_empty()),
        account_bytes: record_bytes(account).cast_signed(),
        ..Usage::default()
    }
}

fn identifier_bytes(identifier: &Identifier) -> u64 {
    let canonical = &identifier.canonical;
    OVERHEAD_BYTES + len(&identifier.value) + len(&canonical.issuer) + len(&canonical.text)
}

fn value_bytes(value: &AttributeValue) -> u64 {
    match value {
        AttributeValue::String(text) => len(text),
        AttributeValue::Bytes(bytes) => bytes.len() as u64,
        AttributeValue::Strings(texts) => texts.iter().map(|text| 8 + len(text)).sum(),
        AttributeValue::Int64(_) | AttributeValue::Double(_) | AttributeValue::Timestamp(..) => 8,
        AttributeValue::Bool(_) => 1,
    }
}

fn len(text: &str) -> u64 {
    text.len() as u64
}
