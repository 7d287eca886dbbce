//! The digest that distinguishes a retry from a different request with the same id.
//!
//! It covers what the caller requested: realm, account, operation and its content as typed. It
//! leaves out the request id and the caller, which are in the record's key, and the actor, reason
//! and trace id, which may differ in a retry. Maps and sets are sorted, and lists keep their order.
//! Each text is preceded by its length and each enum variant by a tag, so two different requests
//! never have the same bytes. The digest is keyed with the realm's key, so that short contents
//! cannot be guessed from it.
//!
//! Digests are stored, so tags and order must not change. Otherwise a retry of a request from
//! before the upgrade would be rejected as a different request.

mod credential;
mod identifiers;
mod items;
mod lifecycle;
mod moving;

use std::collections::BTreeMap;

use holdfast_types::{AttributeValue, IdentifierKind, KeptSession, Millis, Realm};

use crate::{
    ExistingAccountEdit, ExportedCanonicalForm, IdentifierChange, IdentifierRef, ImportMode, NewAccount,
    NewAttribute, NewIdentifier, NewVerification, Operation, Request, RestoredAccountHistory, Update,
};

/// The digest of a request's content.
pub fn digest(realm: &Realm, request: &Request) -> [u8; 32] {
    let mut hash = DigestInput(Vec::with_capacity(1_024));
    hash.put_text("holdfast request digest 1");
    hash.put_number(u64::from(request.realm.0));
    hash.put_text(request.account.as_str());
    // An optional `kept_session` of `AddCredential` is left out of the digest. Request records
    // are stored with such digests, and a retry must still match its record.
    let adds = matches!(request.operation, Operation::AddCredential { .. });
    let kept = request.operation.kept_session();
    if let Some(KeptSession { place, is_required }) = kept.filter(|kept| kept.is_required || !adds) {
        hash.put_tag(if *is_required { 182 } else { 82 });
        hash.put_text(&place.collection);
        hash.put_text(&place.key);
    }
    hash.put_operation(&request.operation);
    *blake3::keyed_hash(&realm.slot_key, &hash.0).as_bytes()
}

/// The bytes to hash. They are buffered, because most parts are only a few bytes long, and the
/// overhead of a hasher call for each would dominate.
struct DigestInput(Vec<u8>);

impl DigestInput {
    fn put_operation(&mut self, operation: &Operation) {
        match operation {
            Operation::Create(account) => {
                self.put_tag(1);
                self.put_account(account);
            }
            Operation::Import { mode, account, edit } => {
                self.put_import_edit(edit);
                self.put_tag(2);
                self.put_import_mode(*mode);
                self.put_account(account);
            }
            Operation::Update(update) => {
                self.put_tag(3);
                self.put_update(update);
            }
            Operation::ChangeIdentifiers(change) => {
                self.put_tag_and_etag(4, change.etag.as_deref());
                self.put_list(&change.changes, Self::put_identifier_change);
            }
            Operation::Delete { etag } => self.put_tag_and_etag(5, etag.as_deref()),
            Operation::Undelete { etag } => self.put_tag_and_etag(6, etag.as_deref()),
            Operation::Purge { deadline } => {
                self.put_tag(7);
                self.put_number(deadline.0);
            }
            Operation::Restore {
                skip_existing,
                account,
                past,
            } => {
                self.put_tag(8);
                self.put_flag(*skip_existing);
                self.put_account(account);
                self.put_account_history(past);
            }
            // The credential's id is derived from the request id, which the digest leaves out.
            Operation::AddCredential { new, etag, .. } => {
                self.put_optional_etag(etag.as_deref());
                self.put_tag(9);
                self.put_new_credential(new);
            }
            Operation::ReplaceCredential(replacement) => {
                self.put_tag(10);
                self.put_credential_replacement(replacement);
            }
            Operation::RevokeCredential { id, etag, .. } => {
                self.put_optional_etag(etag.as_deref());
                self.put_tag(11);
                self.put_bytes(id.as_bytes());
            }
            Operation::RecordLogin(login) => {
                self.put_tag(12);
                self.put_login(login);
            }
            Operation::Identifier(operation) => {
                self.put_tag(20);
                self.put_identifier_operation(operation);
            }
            Operation::Lifecycle(change) => {
                self.put_tag(30);
                self.put_lifecycle_change(change);
            }
            Operation::Transact(transaction) => self.put_transaction(transaction),
            Operation::Mirror(mirroring) => self.put_source_row(&mirroring.row),
            Operation::Privacy(change) => self.put_privacy_change(change),
            // These operations have no request id, so their digest is never stored.
            Operation::Tidy(_) | Operation::Expire(_) | Operation::ExpireSession { .. } => self.put_tag(41),
        }
    }

    fn put_tag_and_etag(&mut self, tag: u8, etag: Option<&str>) {
        self.put_tag(tag);
        self.put_option(etag, Self::put_text);
    }

    /// Hashes the etag of an operation that had none in earlier releases. The etag precedes the
    /// operation's tag, and is hashed only if set, so that older requests keep their digests.
    fn put_optional_etag(&mut self, etag: Option<&str>) {
        if etag.is_some() {
            self.put_tag_and_etag(80, etag);
        }
    }

    fn put_import_edit(&mut self, edit: &ExistingAccountEdit) {
        if edit.lift_restrictions {
            self.put_tag(lifecycle::LIFTING_TAG);
        }
        if *edit != ExistingAccountEdit::default() {
            self.put_tag_and_etag(81, edit.etag.as_deref());
            self.put_list(&edit.remove_attributes, |hash, name| hash.put_text(name));
        }
    }

    fn put_import_mode(&mut self, mode: ImportMode) {
        self.put_tag(match mode {
            ImportMode::Create => 1,
            ImportMode::Upsert => 2,
            ImportMode::Skip => 3,
            ImportMode::Patch => 4,
            ImportMode::Mirror => 5,
            ImportMode::Compare => 6,
        });
    }

    fn put_account(&mut self, account: &NewAccount) {
        self.put_text(&account.display_name);
        self.put_text(&account.locale);
        self.put_text(&account.time_zone);
        self.put_list(&account.identifiers, Self::put_identifier);
        self.put_attributes(&account.attributes);
        self.put_labels(&account.labels);
        self.put_list(&account.restrictions, |hash, code| hash.put_text(code));
        self.put_restriction_terms(&account.restriction_terms);
        self.put_imported_credentials(&account.credentials);
        self.put_secrets(account);
    }

    fn put_account_history(&mut self, past: &RestoredAccountHistory) {
        let RestoredAccountHistory {
            create_time,
            deletion,
            identifier_times,
            attribute_times,
            restriction_times,
            restriction_actors: _,
            legal_holds: _,
            merged_into: _,
            secure_time: _,
        } = past;
        self.put_option(*create_time, |hash, Millis(time)| hash.put_number(time));
        self.put_option(*deletion, |hash, deletion| {
            hash.put_number(deletion.request_time.0);
            hash.put_number(deletion.purge_time.0);
            hash.put_flag(deletion.purged);
        });
        self.put_list(identifier_times, |hash, time| {
            hash.put_option(*time, |hash, Millis(time)| hash.put_number(time));
        });
        for times in [attribute_times, restriction_times] {
            self.put_list(times, |hash, (name, time)| {
                hash.put_text(name);
                hash.put_number(time.0);
            });
        }
        self.put_restored_lifecycle_fields(past);
    }

    fn put_update(&mut self, update: &Update) {
        self.put_option(update.etag.as_deref(), Self::put_text);
        self.put_option(update.display_name.as_deref(), Self::put_text);
        self.put_option(update.locale.as_deref(), Self::put_text);
        self.put_option(update.time_zone.as_deref(), Self::put_text);
        self.put_option(update.labels.as_ref(), Self::put_labels);
        self.put_option(update.restrictions.as_ref(), |hash, codes| {
            hash.put_list(codes, |hash, code| hash.put_text(code));
        });
        self.put_attributes(&update.set_attributes);
        self.put_list(&update.remove_attributes, |hash, name| hash.put_text(name));
        self.put_restriction_terms(&update.restriction_terms);
        if !update.lift_restrictions.is_empty() {
            self.put_tag(lifecycle::LIFTING_TAG);
            self.put_list(&update.lift_restrictions, |hash, code| hash.put_text(code));
        }
    }

    fn put_identifier_change(&mut self, change: &IdentifierChange) {
        match change {
            IdentifierChange::Add(new) => {
                self.put_tag(1);
                self.put_identifier(new);
            }
            IdentifierChange::Remove(old) => {
                self.put_tag(2);
                self.put_identifier_ref(old);
            }
            IdentifierChange::Replace { old, new } => {
                self.put_tag(3);
                self.put_identifier_ref(old);
                self.put_identifier(new);
            }
            IdentifierChange::Move { from, identifier } => {
                self.put_tag(4);
                self.put_text(from.as_str());
                self.put_identifier_ref(identifier);
            }
        }
    }

    fn put_identifier(&mut self, new: &NewIdentifier) {
        self.put_identifier_spelling(new.kind, &new.issuer, &new.value);
        self.put_option(new.primary, Self::put_flag);
        self.put_option(new.login_enabled, Self::put_flag);
        self.put_option(
            new.verification.as_ref(),
            |hash, verification| match verification {
                NewVerification::Unverified => hash.put_tag(1),
                NewVerification::Verified { method, time } => {
                    hash.put_tag(2);
                    hash.put_text(method);
                    hash.put_option(*time, |hash, Millis(time)| hash.put_number(time));
                }
            },
        );
        // An exported canonical form is hashed only if there is one, so that older requests keep
        // their digests. No other data after an identifier can begin with this tag, so digests stay
        // unambiguous.
        const EXPORTED_FORM_TAG: u8 = 0xff;
        if let Some(ExportedCanonicalForm { text, normalizer }) = &new.canonical {
            self.put_tag(EXPORTED_FORM_TAG);
            self.put_text(text);
            self.put_number(u64::from(*normalizer));
        }
    }

    fn put_identifier_ref(&mut self, old: &IdentifierRef) {
        self.put_identifier_spelling(old.kind, &old.issuer, &old.value);
    }

    fn put_identifier_spelling(&mut self, kind: IdentifierKind, issuer: &str, value: &str) {
        self.put_tag(kind as u8);
        self.put_text(issuer);
        self.put_text(value);
    }

    fn put_labels(&mut self, labels: &BTreeMap<String, String>) {
        self.put_list(labels, |hash, (name, value)| {
            hash.put_text(name);
            hash.put_text(value);
        });
    }

    fn put_attributes(&mut self, attributes: &BTreeMap<String, NewAttribute>) {
        self.put_list(attributes, |hash, (name, attribute)| {
            hash.put_text(name);
            hash.put_text(&attribute.source);
            hash.put_attribute_value(&attribute.value);
        });
    }

    fn put_attribute_value(&mut self, value: &AttributeValue) {
        match value {
            AttributeValue::String(text) => {
                self.put_tag(1);
                self.put_text(text);
            }
            AttributeValue::Int64(number) => {
                self.put_tag(2);
                self.put_number(*number as u64);
            }
            AttributeValue::Double(number) => {
                self.put_tag(3);
                self.put_number(number.to_bits());
            }
            AttributeValue::Bool(flag) => {
                self.put_tag(4);
                self.put_flag(*flag);
            }
            AttributeValue::Bytes(bytes) => {
                self.put_tag(5);
                self.put_bytes(bytes);
            }
            AttributeValue::Timestamp(seconds, nanos) => {
                self.put_tag(6);
                self.put_number(*seconds as u64);
                self.put_number(*nanos as u64);
            }
            AttributeValue::Strings(texts) => {
                self.put_tag(7);
                self.put_list(texts, |hash, text| hash.put_text(text));
            }
        }
    }

    fn put_list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut each: impl FnMut(&mut Self, T),
    ) {
        let items = items.into_iter();
        self.put_number(items.len() as u64);
        for item in items {
            each(self, item);
        }
    }

    fn put_option<T>(&mut self, value: Option<T>, some: impl FnOnce(&mut Self, T)) {
        match value {
            None => self.put_tag(0),
            Some(value) => {
                self.put_tag(1);
                some(self, value);
            }
        }
    }

    /// Adds the request fields that were introduced in release 0.3.0 to the digest, but only if the
    /// request sets any. So requests of earlier releases keep their digests. The fields follow
    /// `EXTENSION_TAG`, which begins no other data at these positions.
    fn put_extension_fields(&mut self, is_present: bool, parts: impl FnOnce(&mut Self)) {
        const EXTENSION_TAG: u8 = 0xf9;
        if is_present {
            self.put_tag(EXTENSION_TAG);
            parts(self);
        }
    }

    fn put_tag(&mut self, tag: u8) {
        self.0.push(tag);
    }

    fn put_flag(&mut self, flag: bool) {
        self.put_tag(u8::from(flag));
    }

    fn put_number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_be_bytes());
    }

    fn put_text(&mut self, text: &str) {
        self.put_bytes(text.as_bytes());
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;

    use holdfast_types::{AccountId, Actor, Caller, RealmConfig, RealmId, RealmNumber};

    use super::*;
    use crate::ChangeIdentifiers;

    /// A realm with this secret key.
    pub(crate) fn realm(slot_key: [u8; 32]) -> Realm {
        Realm {
            id: RealmId::default_realm(),
            number: RealmNumber(1),
            slot_key,
            claim_keys: vec![],
            config: RealmConfig::default(),
            revision: 1,
            oldest_normalizer: 1,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        }
    }

    fn request(operation: Operation) -> Request {
        Request {
            realm: RealmNumber(1),
            caller: Caller::new("web"),
            actor: Actor::default(),
            request_id: None,
            account: AccountId::new("ann").unwrap(),
            operation,
        }
    }

    /// An account with a value in every field.
    fn full_account() -> NewAccount {
        let value = |value| NewAttribute {
            value,
            source: "crm".into(),
        };
        NewAccount {
            secrets: None,
            display_name: "Ann".into(),
            locale: "de".into(),
            time_zone: "Europe/Zurich".into(),
            identifiers: vec![NewIdentifier {
                kind: IdentifierKind::External,
                issuer: "https://idp.example".into(),
                value: "7".into(),
                primary: Some(true),
                login_enabled: Some(false),
                verification: Some(NewVerification::Verified {
                    method: "link".into(),
                    time: Some(Millis(5)),
                }),
                canonical: None,
            }],
            attributes: BTreeMap::from([
                ("a".into(), value(AttributeValue::String("x".into()))),
                ("b".into(), value(AttributeValue::Int64(-1))),
                ("c".into(), value(AttributeValue::Double(1.5))),
                ("d".into(), value(AttributeValue::Bool(true))),
                ("e".into(), value(AttributeValue::Bytes(vec![1, 2]))),
                ("f".into(), value(AttributeValue::Timestamp(3, 4))),
                (
                    "g".into(),
                    value(AttributeValue::Strings(vec!["p".into(), "q".into()])),
                ),
            ]),
            labels: BTreeMap::from([("tier".into(), "gold".into())]),
            restrictions: BTreeSet::from(["fraud".into()]),
            restriction_terms: BTreeMap::new(),
            credentials: Vec::new(),
        }
    }

    /// Digests must not change between releases, so that a retry is recognised after an upgrade.
    #[test]
    fn golden_digest() {
        let digest = digest(&realm([7; 32]), &request(Operation::Create(full_account())));
        assert_eq!(
            hex::encode(digest),
            "5110bcfa39fa8b33a100fa1d31c59f6cd80b2cfad819c857f6573de7c8776b65"
        );
    }

    #[test]
    fn every_part_of_an_operation_changes_the_digest() {
        use ImportMode::{Create, Patch, Skip, Upsert};

        let reference = IdentifierRef {
            kind: IdentifierKind::Email,
            issuer: String::new(),
            value: "a@example.com".into(),
        };
        let import = |mode| Operation::Import {
            mode,
            account: full_account(),
            edit: Default::default(),
        };
        let update = |change: fn(&mut Update)| {
            let mut update = Update::default();
            change(&mut update);
            Operation::Update(update)
        };
        let remove = |reference| {
            Operation::ChangeIdentifiers(ChangeIdentifiers {
                changes: vec![IdentifierChange::Remove(reference)],
                ..Default::default()
            })
        };
        let all = [
            Operation::Create(full_account()),
            Operation::Create(NewAccount {
                display_name: "An".into(),
                locale: "nde".into(),
                ..full_account()
            }),
            Operation::Create({
                let mut exported = full_account();
                exported.identifiers[0].canonical = Some(ExportedCanonicalForm {
                    text: "7".into(),
                    normalizer: 1,
                });
                exported
            }),
            Operation::Create(NewAccount {
                restrictions: BTreeSet::new(),
                ..full_account()
            }),
            update(|_| {}),
            update(|update| update.etag = Some("1".into())),
            update(|update| update.display_name = Some("1".into())),
            update(|update| update.locale = Some("1".into())),
            update(|update| update.labels = Some(BTreeMap::new())),
            update(|update| update.restrictions = Some(BTreeSet::new())),
            update(|update| update.remove_attributes = BTreeSet::from(["1".into()])),
            Operation::ChangeIdentifiers(ChangeIdentifiers::default()),
            remove(reference.clone()),
            remove(IdentifierRef {
                kind: IdentifierKind::Username,
                ..reference
            }),
            Operation::Delete { etag: None },
            Operation::Delete {
                etag: Some(String::new()),
            },
            Operation::Undelete { etag: None },
            Operation::Purge { deadline: Millis(1) },
        ];
        let mut all = Vec::from_iter(all.into_iter().chain([Create, Upsert, Skip, Patch].map(import)));
        all.extend(credential::tests::distinct_operations());
        all.extend(lifecycle::tests::distinct_operations());
        all.extend(identifiers::tests::distinct_operations());
        let digests: BTreeSet<_> = all
            .iter()
            .map(|operation| digest(&realm([7; 32]), &request(operation.clone())))
            .collect();
        assert_eq!(digests.len(), all.len());
    }

    #[test]
    fn the_account_and_the_key_change_the_digest_and_the_caller_does_not() {
        let delete = request(Operation::Delete { etag: None });
        let other_account = Request {
            account: AccountId::new("bob").unwrap(),
            ..delete.clone()
        };
        assert_ne!(
            digest(&realm([7; 32]), &delete),
            digest(&realm([7; 32]), &other_account)
        );
        assert_ne!(
            digest(&realm([7; 32]), &delete),
            digest(&realm([8; 32]), &delete),
            "the digest is keyed"
        );
        let traced = Actor {
            trace_id: "0".repeat(32),
            ..Actor::default()
        };
        let traced = Request {
            actor: traced,
            caller: Caller::new("app"),
            ..delete.clone()
        };
        assert_eq!(digest(&realm([7; 32]), &delete), digest(&realm([7; 32]), &traced));
    }
}
