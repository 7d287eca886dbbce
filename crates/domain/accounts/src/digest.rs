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
    ExportedForm, IdentifierChange, IdentifierRef, ImportEdit, ImportMode, NewAccount, NewAttribute,
    NewIdentifier, NewVerification, Operation, Past, Request, Update,
};

/// The digest of a request's content.
pub fn digest(realm: &Realm, request: &Request) -> [u8; 32] {
    let mut hash = Hash(Vec::with_capacity(1_024));
    hash.text("holdfast request digest 1");
    hash.number(u64::from(request.realm.0));
    hash.text(request.account.as_str());
    // A retry may go through a node of 0.6.0, which drops `kept_session` and `end_sessions` from
    // AddCredential.
    let adds = matches!(request.operation, Operation::AddCredential { .. });
    let kept = request.operation.kept_session();
    if let Some(KeptSession { place, is_required }) = kept.filter(|kept| kept.is_required || !adds) {
        hash.tag(if *is_required { 182 } else { 82 });
        hash.text(&place.collection);
        hash.text(&place.key);
    }
    hash.operation(&request.operation);
    *blake3::keyed_hash(&realm.slot_key, &hash.0).as_bytes()
}

/// The bytes to hash. They are buffered, because most parts are only a few bytes long, and the
/// overhead of a hasher call for each would dominate.
struct Hash(Vec<u8>);

impl Hash {
    fn operation(&mut self, operation: &Operation) {
        match operation {
            Operation::Create(account) => {
                self.tag(1);
                self.account(account);
            }
            Operation::Import { mode, account, edit } => {
                self.import_edit(edit);
                self.tag(2);
                self.import_mode(*mode);
                self.account(account);
            }
            Operation::Update(update) => {
                self.tag(3);
                self.update(update);
            }
            Operation::ChangeIdentifiers(change) => {
                self.with_etag(4, change.etag.as_deref());
                self.list(&change.changes, Self::change);
            }
            Operation::Delete { etag } => self.with_etag(5, etag.as_deref()),
            Operation::Undelete { etag } => self.with_etag(6, etag.as_deref()),
            Operation::Purge { deadline } => {
                self.tag(7);
                self.number(deadline.0);
            }
            Operation::Restore {
                skip_existing,
                account,
                past,
            } => {
                self.tag(8);
                self.flag(*skip_existing);
                self.account(account);
                self.past(past);
            }
            // The credential's id is derived from the request id, which the digest leaves out.
            Operation::AddCredential { new, etag, .. } => {
                self.condition(etag.as_deref());
                self.tag(9);
                self.new_credential(new);
            }
            Operation::ReplaceCredential(replacement) => {
                self.tag(10);
                self.replacement(replacement);
            }
            Operation::RevokeCredential { id, etag, .. } => {
                self.condition(etag.as_deref());
                self.tag(11);
                self.bytes(id.as_bytes());
            }
            Operation::RecordLogin(login) => {
                self.tag(12);
                self.login(login);
            }
            Operation::Identifier(operation) => {
                self.tag(20);
                self.identifier_operation(operation);
            }
            Operation::Lifecycle(change) => {
                self.tag(30);
                self.lifecycle(change);
            }
            Operation::Transact(transaction) => self.transaction(transaction),
            Operation::Mirror(mirroring) => self.mirroring(&mirroring.row),
            Operation::Privacy(change) => self.privacy(change),
            // These have no request id, so their digest is never stored.
            Operation::Tidy(_) | Operation::Expire(_) | Operation::ExpireSession { .. } => self.tag(41),
        }
    }

    fn with_etag(&mut self, tag: u8, etag: Option<&str>) {
        self.tag(tag);
        self.option(etag, Self::text);
    }

    /// Hashes an etag that earlier releases did not support. It precedes the operation's tag, and
    /// is hashed only if set, so earlier requests keep their digests.
    fn condition(&mut self, etag: Option<&str>) {
        if etag.is_some() {
            self.with_etag(80, etag);
        }
    }

    fn import_edit(&mut self, edit: &ImportEdit) {
        if *edit != ImportEdit::default() {
            self.with_etag(81, edit.etag.as_deref());
            self.list(&edit.remove_attributes, |hash, name| hash.text(name));
        }
    }

    fn import_mode(&mut self, mode: ImportMode) {
        self.tag(match mode {
            ImportMode::Create => 1,
            ImportMode::Upsert => 2,
            ImportMode::Skip => 3,
            ImportMode::Patch => 4,
            ImportMode::Mirror => 5,
            ImportMode::Compare => 6,
        });
    }

    fn account(&mut self, account: &NewAccount) {
        self.text(&account.display_name);
        self.text(&account.locale);
        self.text(&account.time_zone);
        self.list(&account.identifiers, Self::identifier);
        self.attributes(&account.attributes);
        self.labels(&account.labels);
        self.list(&account.restrictions, |hash, code| hash.text(code));
        self.restriction_terms(&account.restriction_terms);
        self.imported_credentials(&account.credentials);
        self.secrets(account);
    }

    fn past(&mut self, past: &Past) {
        let Past {
            create_time,
            deletion,
            identifier_times,
            attribute_times,
            restriction_times,
            restriction_actors: _,
            legal_holds: _,
            merged_into: _,
        } = past;
        self.option(*create_time, |hash, Millis(time)| hash.number(time));
        self.option(*deletion, |hash, deletion| {
            hash.number(deletion.request_time.0);
            hash.number(deletion.purge_time.0);
            hash.flag(deletion.purged);
        });
        self.list(identifier_times, |hash, time| {
            hash.option(*time, |hash, Millis(time)| hash.number(time));
        });
        for times in [attribute_times, restriction_times] {
            self.list(times, |hash, (name, time)| {
                hash.text(name);
                hash.number(time.0);
            });
        }
        self.past_of_lifecycle(past);
    }

    fn update(&mut self, update: &Update) {
        self.option(update.etag.as_deref(), Self::text);
        self.option(update.display_name.as_deref(), Self::text);
        self.option(update.locale.as_deref(), Self::text);
        self.option(update.time_zone.as_deref(), Self::text);
        self.option(update.labels.as_ref(), Self::labels);
        self.option(update.restrictions.as_ref(), |hash, codes| {
            hash.list(codes, |hash, code| hash.text(code));
        });
        self.attributes(&update.set_attributes);
        self.list(&update.remove_attributes, |hash, name| hash.text(name));
        self.restriction_terms(&update.restriction_terms);
    }

    fn change(&mut self, change: &IdentifierChange) {
        match change {
            IdentifierChange::Add(new) => {
                self.tag(1);
                self.identifier(new);
            }
            IdentifierChange::Remove(old) => {
                self.tag(2);
                self.reference(old);
            }
            IdentifierChange::Replace { old, new } => {
                self.tag(3);
                self.reference(old);
                self.identifier(new);
            }
            IdentifierChange::Move { from, identifier } => {
                self.tag(4);
                self.text(from.as_str());
                self.reference(identifier);
            }
        }
    }

    fn identifier(&mut self, new: &NewIdentifier) {
        self.named(new.kind, &new.issuer, &new.value);
        self.option(new.primary, Self::flag);
        self.option(new.login_enabled, Self::flag);
        self.option(
            new.verification.as_ref(),
            |hash, verification| match verification {
                NewVerification::Unverified => hash.tag(1),
                NewVerification::Verified { method, time } => {
                    hash.tag(2);
                    hash.text(method);
                    hash.option(*time, |hash, Millis(time)| hash.number(time));
                }
            },
        );
        // An exported form is hashed only if there is one, so that older requests keep their
        // digests. No other data after an identifier can begin with this tag, so digests stay
        // unambiguous.
        const EXPORTED_FORM: u8 = 0xff;
        if let Some(ExportedForm { text, normalizer }) = &new.canonical {
            self.tag(EXPORTED_FORM);
            self.text(text);
            self.number(u64::from(*normalizer));
        }
    }

    fn reference(&mut self, old: &IdentifierRef) {
        self.named(old.kind, &old.issuer, &old.value);
    }

    fn named(&mut self, kind: IdentifierKind, issuer: &str, value: &str) {
        self.tag(kind as u8);
        self.text(issuer);
        self.text(value);
    }

    fn labels(&mut self, labels: &BTreeMap<String, String>) {
        self.list(labels, |hash, (name, value)| {
            hash.text(name);
            hash.text(value);
        });
    }

    fn attributes(&mut self, attributes: &BTreeMap<String, NewAttribute>) {
        self.list(attributes, |hash, (name, attribute)| {
            hash.text(name);
            hash.text(&attribute.source);
            hash.value(&attribute.value);
        });
    }

    fn value(&mut self, value: &AttributeValue) {
        match value {
            AttributeValue::String(text) => {
                self.tag(1);
                self.text(text);
            }
            AttributeValue::Int64(number) => {
                self.tag(2);
                self.number(*number as u64);
            }
            AttributeValue::Double(number) => {
                self.tag(3);
                self.number(number.to_bits());
            }
            AttributeValue::Bool(flag) => {
                self.tag(4);
                self.flag(*flag);
            }
            AttributeValue::Bytes(bytes) => {
                self.tag(5);
                self.bytes(bytes);
            }
            AttributeValue::Timestamp(seconds, nanos) => {
                self.tag(6);
                self.number(*seconds as u64);
                self.number(*nanos as u64);
            }
            AttributeValue::Strings(texts) => {
                self.tag(7);
                self.list(texts, |hash, text| hash.text(text));
            }
        }
    }

    fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut each: impl FnMut(&mut Self, T),
    ) {
        let items = items.into_iter();
        self.number(items.len() as u64);
        for item in items {
            each(self, item);
        }
    }

    fn option<T>(&mut self, value: Option<T>, some: impl FnOnce(&mut Self, T)) {
        match value {
            None => self.tag(0),
            Some(value) => {
                self.tag(1);
                some(self, value);
            }
        }
    }

    /// Hashes the parts that release 0.3.0 added to a request, if it has any. So earlier requests
    /// keep their digests. No other data at these places begins with this tag.
    fn added(&mut self, is_present: bool, parts: impl FnOnce(&mut Self)) {
        const ADDED: u8 = 0xf9;
        if is_present {
            self.tag(ADDED);
            parts(self);
        }
    }

    fn tag(&mut self, tag: u8) {
        self.0.push(tag);
    }

    fn flag(&mut self, flag: bool) {
        self.tag(u8::from(flag));
    }

    fn number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_be_bytes());
    }

    fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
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
    fn full() -> NewAccount {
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

    /// The digest outlives a release: after an upgrade a retry must still be recognised.
    #[test]
    fn golden_digest() {
        let digest = digest(&realm([7; 32]), &request(Operation::Create(full())));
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
            account: full(),
            edit: Default::default(),
        };
        let update = |change: fn(&mut Update)| {
            let mut update = Update::default();
            change(&mut update);
            Operation::Update(update)
        };
        let all = [
            Operation::Create(full()),
            Operation::Create(NewAccount {
                display_name: "An".into(),
                locale: "nde".into(),
                ..full()
            }),
            Operation::Create({
                let mut exported = full();
                exported.identifiers[0].canonical = Some(ExportedForm {
                    text: "7".into(),
                    normalizer: 1,
                });
                exported
            }),
            Operation::Create(NewAccount {
                restrictions: BTreeSet::new(),
                ..full()
            }),
            update(|_| {}),
            update(|update| update.etag = Some("1".into())),
            update(|update| update.display_name = Some("1".into())),
            update(|update| update.locale = Some("1".into())),
            update(|update| update.labels = Some(BTreeMap::new())),
            update(|update| update.restrictions = Some(BTreeSet::new())),
            update(|update| update.remove_attributes = BTreeSet::from(["1".into()])),
            Operation::ChangeIdentifiers(ChangeIdentifiers::default()),
            Operation::ChangeIdentifiers(ChangeIdentifiers {
                etag: None,
                changes: vec![IdentifierChange::Remove(reference.clone())],
            }),
            Operation::ChangeIdentifiers(ChangeIdentifiers {
                etag: None,
                changes: vec![IdentifierChange::Remove(IdentifierRef {
                    kind: IdentifierKind::Username,
                    ..reference
                })],
            }),
            Operation::Delete { etag: None },
            Operation::Delete {
                etag: Some(String::new()),
            },
            Operation::Undelete { etag: None },
            Operation::Purge { deadline: Millis(1) },
        ];
        let others = [credential::tests::operations(), lifecycle::tests::operations()].concat();
        let others = others.into_iter().chain(identifiers::tests::operations());
        let others = others.chain([Create, Upsert, Skip, Patch].map(import));
        let all: Vec<Operation> = all.into_iter().chain(others).collect();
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
