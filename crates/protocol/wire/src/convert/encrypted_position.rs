//! Encrypts the position in the page tokens of item listings. The position must be hidden: a page
//! can end at a row that the caller may not read, and an item's key can be a secret.
//!
//! The nonce is a keyed hash of the position. So no random numbers are needed, and equal pages have
//! equal tokens on every node.

use holdfast_types::Realm;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

fn realm_cipher(realm: &Realm) -> LessSafeKey {
    let key = blake3::derive_key("holdfast page tokens of items: cipher", &realm.slot_key);
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the key has 32 bytes"))
}

/// Returns the nonce, followed by the encrypted position and its tag.
pub(super) fn encrypt(realm: &Realm, position: &[u8]) -> Vec<u8> {
    let key = blake3::derive_key("holdfast page tokens of items: nonce", &realm.slot_key);
    let mut nonce = [0; NONCE_LEN];
    nonce.copy_from_slice(&blake3::keyed_hash(&key, position).as_bytes()[..NONCE_LEN]);
    let mut hidden = position.to_vec();
    realm_cipher(realm)
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut hidden)
        .expect("a position is short");
    [&nonce[..], &hidden].concat()
}

/// Decrypts a position. `None`: it was not encrypted for this realm.
pub(super) fn decrypt(realm: &Realm, hidden: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = hidden.split_first_chunk()?;
    let mut rest = rest.to_vec();
    let position =
        realm_cipher(realm).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut rest);
    position.ok().map(|position| position.to_vec())
}
