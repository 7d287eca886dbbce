//! Unique keys. A claim maps a collection and a key to the account that has the item.
//!
//! The claim is only a pointer: the item is authoritative. So a key is free as soon as its item has
//! expired, or was deleted with its collection or its account. The next account to use the key
//! overwrites the claim. Otherwise cleanup removes the claim with the item's row.
//!
//! Each item records whether it was written with a claim. So claims are moved and removed with
//! their items even if the collection is no longer declared.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, AccountState, CanonicalIdentifier, IdentifierKind, Item, ItemPlace, Millis, Realm,
};

use crate::draft::{OpResult, PlanDraft};
use crate::normalize::NORMALIZER_VERSION;
use crate::{Claim, ClaimState, ItemKey, LOCKED_OUT, Row, RowKey, View, kind};

/// The identifier under which an item's unique key is claimed (reserved for one account). Like a
/// passkey's claim, it is an external identifier without an issuer. It contains a slash, so the two
/// cannot collide.
pub fn unique_key_claim(place: &ItemPlace) -> CanonicalIdentifier {
    CanonicalIdentifier {
        kind: IdentifierKind::External,
        issuer: String::new(),
        text: [&place.collection, "/", &place.key].concat(),
        normalizer: NORMALIZER_VERSION,
    }
}

/// The placeholder account id for a request that names an item only by its key. The request record
/// is stored under this id, so a retry finds the record even if the key has a new owner. The id is
/// persisted, so its derivation must not change.
pub fn placeholder_account_for_key(realm: &Realm, place: &ItemPlace) -> AccountId {
    let hash = blake3::keyed_hash(&realm.slot_key, &unique_key_claim(place).claim_bytes());
    AccountId::new(&hash.to_hex()[..16]).expect("hexadecimal digits are a valid id")
}

/// The result of looking up a unique key.
#[derive(Debug, Clone, PartialEq)]
pub enum ItemKeyLookup {
    /// The owner's id, the owner's state, and the item.
    Item(AccountId, AccountState, Item),
    /// The same, for an owner that is banned or waits for its purge. Only a request that asks for
    /// such items may get it.
    Inactive(AccountId, AccountState, Item),
    /// No account has the key, or its item is hidden because its account was merged.
    Nothing,
    /// The owner's items are being moved by a merge or its undo.
    Moving,
}

/// Whether the account is banned or deleted, so that its unique keys do not lead to it. A lockout
/// does not count, because any stranger can cause one.
pub(crate) fn is_inactive(account: &Account) -> bool {
    let is_banned = account.restrictions.iter().any(|one| one.code != LOCKED_OUT);
    (is_banned || account.deletion.is_some()) && !planted!("token-outlives-ban")
}

/// Finds an item by its unique key. It reads the claim, and then three rows that do not depend on
/// each other, so that it needs only two rounds of disk reads.
///
/// # Errors
/// If a row cannot be read.
pub fn look_up_item<V: View>(
    view: &V,
    realm: &Realm,
    place: &ItemPlace,
    log_clock: Millis,
) -> Result<ItemKeyLookup, V::Error> {
    let Some(claim) = view.claim(&unique_key_claim(place))? else {
        return Ok(ItemKeyLookup::Nothing);
    };
    let key = ItemKey::new(&claim.value.owner, place);
    let inventory = view.get::<kind::Inventory>(&key.account)?.map(|row| row.value);
    let item = view.get::<kind::Item>(&key)?.map(|row| row.value);
    let account = view.account_header(&key.account)?.map(|row| row.value);
    let (Some(mut inventory), Some(item), Some(account)) = (inventory, item, account) else {
        return Ok(ItemKeyLookup::Nothing);
    };
    inventory.end_sessions(realm, Some(&account));
    Ok(if super::is_listed(&inventory, place, &item, log_clock) {
        match is_inactive(&account) {
            true => ItemKeyLookup::Inactive(key.account, account.state(), item),
            false => ItemKeyLookup::Item(key.account, account.state(), item),
        }
    } else if inventory.moving.is_some() && inventory.has(&place.collection, &item, log_clock) {
        ItemKeyLookup::Moving
    } else {
        ItemKeyLookup::Nothing
    })
}

impl<V: View> PlanDraft<'_, V> {
    /// The account that owns a unique key, including the plan's pending writes. The item may be
    /// hidden because that account was merged.
    pub(crate) fn unique_key_owner(&mut self, place: &ItemPlace) -> OpResult<Option<AccountId>, V> {
        let Some(owner) = self.key_claim_owner(place)? else {
            return Ok(None);
        };
        self.load_account_inventory(&owner)?;
        let has_item = self
            .item_unless_surely_expired(&ItemKey::new(&owner, place))?
            .is_some();
        if !has_item {
            reached!("items.claim-of-a-dead-item");
        }
        Ok(has_item.then_some(owner))
    }

    /// The account for which this unique key is reserved, whether or not the item still exists.
    fn key_claim_owner(&mut self, place: &ItemPlace) -> OpResult<Option<AccountId>, V> {
        let name = unique_key_claim(place);
        Ok(match self.pending_write(&RowKey::Claim(name.clone())) {
            Some(Some(Row::Claim(claim))) => Some(claim.owner.clone()),
            Some(_) => None,
            None => self.claim(&name)?.map(|claim| claim.owner),
        })
    }

    /// Updates the claim for an item that is about to change. A new item's key must be free.
    pub(super) fn update_key_claim(
        &mut self,
        key: &ItemKey,
        old: Option<&Item>,
        new: Option<&Item>,
    ) -> OpResult<(), V> {
        let [had, has] = [old, new].map(|item| item.is_some_and(|item| item.is_claimed));
        let name = || RowKey::Claim(unique_key_claim(&key.place));
        // Write the claim that reserves the unique key, unless the old item is live and already
        // holds it. If the old item has expired or was deleted, another account may have taken the
        // key.
        if has && !(had && self.live_item(key)?.is_some()) {
            let (owner, state) = (key.account.clone(), ClaimState::Held { verified: false });
            self.put(name(), Row::Claim(Claim { owner, state }));
        } else if had && !has && self.key_claim_owner(&key.place)?.as_ref() == Some(&key.account) {
            let is_forgotten = planted!("key-outlives-its-purge")
                && self
                    .load_account_inventory(&key.account)?
                    .is_some_and(|one| one.state() == AccountState::Deleted);
            if !is_forgotten {
                self.delete(name());
            }
        }
        Ok(())
    }
}
