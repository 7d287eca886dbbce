//! The pages of the login service that need a session. Any session may change anything.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_accounts::*;
use holdfast_types::*;

use super::model::{Cookie, Game, Held};
use super::moves::{Address, Factor, Person, Setting, Slot};
use super::store::{PURPOSE, SESSIONS, TOKENS, one_step, put};

impl Game {
    pub(super) fn change(&mut self, who: Person, slot: Slot, setting: Setting) -> Option<()> {
        // An outdated cookie is enough to try this.
        if setting == Setting::Refresh {
            return self.refresh(who, slot);
        }
        let (at, cookie) = self.open_session(who, slot)?;
        let kept_session = Some(KeptSession {
            place: cookie.place.clone(),
            is_required: false,
        });
        match setting {
            Setting::Enrol(factor) => self.enrol(who, slot, factor, kept_session.zip(Some(at))),
            Setting::Revoke(factor) => {
                let (id, etag) = (self.known_credential(Person::Owner, slot, factor)?.id, None);
                let operation = Operation::RevokeCredential {
                    id,
                    etag,
                    kept_session,
                };
                self.store.send(slot, operation)?;
                self.end_access(slot, "a revocation", Some(at));
                Some(())
            }
            Setting::Add(new) => self.change_identifier(slot, IdentifierChange::Add(self.typed(who, new)?)),
            Setting::Remove(old) => self.change_identifier(slot, IdentifierChange::Remove(old.named())),
            Setting::ReplacePrimary(new) => {
                let (old, new) = (self.primary_email(slot)?, self.typed(who, new)?);
                self.change_identifier(slot, IdentifierChange::Replace { old, new })
            }
            Setting::AskToMoveTo(new) => {
                self.typed(who, new)?;
                self.mail(slot, new, CodePurpose::NewIdentifier, self.primary_email(slot))
            }
            Setting::TakeFrom(other, address) => self.take_address(who, (other, slot), address),
            Setting::Absorb(other) => self
                .open_session(who, other)
                .and_then(|_| self.merge(slot, other)),
            Setting::CreateToken => {
                let place = ItemPlace::new(TOKENS, self.store.fresh_number().to_string());
                let operation = Operation::Transact(one_step(StepPath::Alone, &place, put(None)));
                self.store.send(slot, operation)?;
                self.give(who, slot, Held::Token(place));
                Some(())
            }
            Setting::Consent => self.store.send(slot, consent()),
            Setting::Refresh => unreachable!("it needs no valid session"),
            Setting::LogOut => {
                let operation =
                    Operation::Transact(one_step(StepPath::Alone, &cookie.place, ItemAction::Delete));
                self.store.send(slot, operation)?;
                self.holdings[at].ended_by = Some("a logout");
                Some(())
            }
            Setting::LogOutOthers => {
                let operation = Operation::Lifecycle(Lifecycle::EndSessions { kept_session });
                self.store.send(slot, operation)?;
                self.end_access(slot, "the end of the other sessions", Some(at));
                Some(())
            }
            Setting::Delete => {
                self.store.send(slot, Operation::Delete { etag: None })?;
                self.end_access(slot, "a deletion", None);
                Some(())
            }
        }
    }

    fn take_address(&mut self, who: Person, (other, slot): (Slot, Slot), address: Address) -> Option<()> {
        self.controls(who, address).then_some(())?;
        self.open_session(who, other)?;
        let (from, identifier) = (other.id(), address.named());
        self.change_identifier(slot, IdentifierChange::Move { from, identifier })?;
        // The stored spelling may be the intruder's mailbox.
        self.mix_in(slot, other);
        Some(())
    }

    /// The person's newest session that the store accepts.
    fn open_session(&mut self, who: Person, slot: Slot) -> Option<(usize, Cookie)> {
        let sessions = self.held_by(who, slot, |what| matches!(what, Held::Session(_)));
        let at = sessions
            .into_iter()
            .find(|at| self.present(who, *at) == Some(slot))?;
        Some((at, self.cookie(at)?))
    }

    fn cookie(&self, at: usize) -> Option<Cookie> {
        match &self.holdings[at].what {
            Held::Session(cookie) => Some(cookie.clone()),
            _ => None,
        }
    }

    /// Rotates the person's newest cookie, whether or not someone else has rotated it before.
    fn refresh(&mut self, who: Person, slot: Slot) -> Option<()> {
        let at = *self
            .held_by(who, slot, |what| matches!(what, Held::Session(_)))
            .first()?;
        let Cookie { place, first_key } = self.cookie(at)?;
        let key = self.store.fresh_number().to_string();
        let rotate = SessionAction::Rotate {
            key: key.clone(),
            value: None,
            first_key: Some(first_key.clone()),
        };
        let step = one_step(StepPath::Alone, &place, ItemAction::Session(rotate));
        let rotated = self.store.send(slot, Operation::Transact(step));
        if rotated.is_some() {
            self.judge_use(at);
            self.judge_entry(who, slot, "a refresh");
            self.holdings[at].ended_by = Some("its rotation");
            let place = ItemPlace::new(SESSIONS, key);
            self.give(who, slot, Held::Session(Cookie { place, first_key }));
        } else if self.holdings[at].ended_by == Some("its rotation") {
            for one in &mut self.holdings {
                if matches!(&one.what, Held::Session(cookie) if cookie.first_key == first_key) {
                    one.ended_by.get_or_insert("the reuse of an earlier token");
                }
            }
        }
        rotated
    }

    /// The owner types only his own addresses. The intruder types any, but cannot link a social
    /// login that is not his.
    fn typed(&self, who: Person, address: Address) -> Option<NewIdentifier> {
        let is_made_up = who == Person::Intruder && address != Address::OwnersSocial;
        (self.controls(who, address) || is_made_up).then(|| address.unverified())
    }

    fn primary_email(&self, slot: Slot) -> Option<IdentifierRef> {
        let (kind, issuer) = (IdentifierKind::Email, String::new());
        let mut all = self.store.account(slot)?.identifiers.into_iter();
        let value = all.find(|one| one.primary && one.canonical.kind == kind)?.value;
        Some(IdentifierRef { kind, issuer, value })
    }

    fn change_identifier(&mut self, slot: Slot, change: IdentifierChange) -> Option<()> {
        let change = ChangeIdentifiers {
            changes: vec![change],
            ..ChangeIdentifiers::default()
        };
        self.store.send(slot, Operation::ChangeIdentifiers(change))
    }

    pub(super) fn credential_of_kind(&self, slot: Slot, kind: CredentialKind) -> Option<Credential> {
        self.store
            .credentials(slot)
            .into_iter()
            .find(|one| one.value.kind() == kind)
    }

    /// Adds a credential, or replaces the password. `kept` is the person's session.
    pub(super) fn enrol(
        &mut self,
        who: Person,
        slot: Slot,
        factor: Factor,
        kept: Option<(KeptSession, usize)>,
    ) -> Option<()> {
        let (kept_session, at) = kept.unzip();
        let (display_name, value) = (String::new(), self.invent(who, factor));
        let old = self.credential_of_kind(slot, CredentialKind::PasswordHash);
        let Some(old) = old.filter(|_| factor == Factor::Password) else {
            let add = Operation::AddCredential {
                id: CredentialId::of_request(self.store.fresh_request_id()),
                new: NewCredential { display_name, value },
                etag: None,
                kept_session: None,
                ends_sessions: false,
            };
            return self.store.send(slot, add);
        };
        let replacement = ReplaceCredential {
            id: old.id,
            etag: None,
            display_name,
            value: Some(value),
            same_password: false,
            kept_session,
        };
        self.store.send(slot, Operation::ReplaceCredential(replacement))?;
        self.end_access(slot, "a new password", at);
        Some(())
    }

    pub(super) fn invent_password(&mut self, who: Person) -> Secret<String> {
        let hash = Secret(fake_password_hash(&format!("{:04}", self.store.fresh_number())));
        self.learn(
            who,
            Factor::Password,
            &CredentialValue::PasswordHash(hash.clone()),
        );
        hash
    }

    /// A new credential, whose secret only this person knows.
    fn invent(&mut self, who: Person, factor: Factor) -> CredentialValue {
        let number = self.store.fresh_number();
        let secret = format!("{number:020}").into_bytes();
        let code = |at| RecoveryCode {
            hash: Secret(fake_password_hash(&format!("{number:04}x{at}"))),
            use_time: None,
        };
        let value = match factor {
            Factor::Password => return CredentialValue::PasswordHash(self.invent_password(who)),
            Factor::Totp => CredentialValue::Totp(Totp {
                secret: Secret(secret),
                digits: 6,
                period_seconds: 30,
                ..Totp::default()
            }),
            Factor::RecoveryCodes => CredentialValue::RecoveryCodes((0..2).map(code).collect()),
            Factor::Passkey | Factor::SecurityKey => CredentialValue::Passkey(Passkey {
                raw_id: secret,
                public_key: vec![0xa5],
                details: Box::new(PasskeyDetails {
                    is_second_factor: factor == Factor::SecurityKey,
                    ..PasskeyDetails::default()
                }),
                ..Passkey::default()
            }),
        };
        self.learn(who, factor, &value);
        value
    }
}

fn consent() -> Operation {
    Operation::Privacy(Privacy::Consent(NewConsent {
        purpose: PURPOSE.into(),
        key: Some(([1; 8], Secret([2; 32]))),
        text_version: "1".into(),
        source: "form".into(),
    }))
}
