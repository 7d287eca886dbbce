//! The size of an account's record: a sum over its fields. Unlike the length of an encoding, it is
//! the same in every release and on every node.

use holdfast_types::{Account, AccountState, AttributeValue, Identifier, Usage};

/// Added for the record and for each identifier, attribute, label, restriction and legal hold. It
/// stands for their times, flags and framing.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 16;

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
        ENTRY_OVERHEAD_BYTES
            + text_bytes(name)
            + text_bytes(&attribute.source)
            + value_bytes(&attribute.value)
    });
    let labels = account
        .labels
        .iter()
        .map(|(name, value)| ENTRY_OVERHEAD_BYTES + text_bytes(name) + text_bytes(value));
    let legal_holds = account
        .legal_holds
        .iter()
        .map(|hold| ENTRY_OVERHEAD_BYTES + text_bytes(&hold.case_reference) + text_bytes(&hold.actor));
    ENTRY_OVERHEAD_BYTES
        + texts.into_iter().map(text_bytes).sum::<u64>()
        + account.identifiers.iter().map(identifier_bytes).sum::<u64>()
        + attributes.sum::<u64>()
        + labels.sum::<u64>()
        + restriction_and_verification_bytes(account)
        + legal_holds.sum::<u64>()
}

/// The bytes of [`record_bytes`] that come from restrictions and identifier verifications.
pub(crate) fn restriction_and_verification_bytes(account: &Account) -> u64 {
    let restrictions = account.restrictions.iter().map(|restriction| {
        ENTRY_OVERHEAD_BYTES
            + text_bytes(&restriction.code)
            + text_bytes(&restriction.actor)
            + text_bytes(&restriction.case_reference)
    });
    let proofs = account.identifiers.iter().flat_map(|one| &one.verification);
    restrictions
        .chain(proofs.map(|proof| text_bytes(&proof.method)))
        .sum()
}

/// The storage usage that an account's record adds to its realm. Items are not included.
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
    ENTRY_OVERHEAD_BYTES
        + text_bytes(&identifier.value)
        + text_bytes(&canonical.issuer)
        + text_bytes(&canonical.text)
}

fn value_bytes(value: &AttributeValue) -> u64 {
    match value {
        AttributeValue::String(text) => text_bytes(text),
        AttributeValue::Bytes(bytes) => bytes.len() as u64,
        AttributeValue::Strings(texts) => texts.iter().map(|text| 8 + text_bytes(text)).sum(),
        AttributeValue::Int64(_) | AttributeValue::Double(_) | AttributeValue::Timestamp(..) => 8,
        AttributeValue::Bool(_) => 1,
    }
}

fn text_bytes(text: &str) -> u64 {
    text.len() as u64
}
