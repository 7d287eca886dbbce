//! The pages of the login service that need no session. The service verifies secrets, and leaves
//! all else to the store: it reads no state, asks for no second factor, and mails a code to what
//! was typed. A move gives `None` if it is impossible, or the store refuses it.

use holdfast_accounts::*;
use holdfast_types::*;

use super::model::{BegunLogin, Cookie, Game, Held, Property};
use super::moves::{Address, DAY_MS, Ending, Factor, First, Person, Slot, Visit};
use super::store::{SESSIONS, caller, one_step, put};

impl Game {
    pub(super) fn visit(&mut self, who: Person, slot: Slot, visit: Visit) -> Option<()> {
        match visit {
            Visit::SignUp(address, factor) => self.sign_up(who, slot, address, factor),
            Visit::LogIn(first, second, ending) => self.log_in(who, slot, first, second, ending),
            Visit::Resume(second, ending) => self.finish(who, self.newest_login(who, slot)?, second, ending),
            Visit::GuessPasswords => (0..12).try_for_each(|_| self.fail(slot, FirstFactor::Unknown)),
            Visit::GuessSecondFactors => (0..6).try_for_each(|_| self.guess(self.newest_login(who, slot)?)),
            Visit::AskForCode(typed, purpose) => self.mail(self.store.find(typed)?, typed, purpose, None),
            Visit::FollowLink => {
                let codes = self.held_by(who, slot, |what| matches!(what, Held::Code(..)));
                self.follow_link(who, *codes.first()?)
            }
            Visit::TryEverything => self.try_everything(who, slot),
        }
    }

    fn sign_up(&mut self, who: Person, slot: Slot, address: Address, factor: Option<Factor>) -> Option<()> {
        let is_new = self.store.get::<kind::Account>(&slot.id()).is_none();
        (is_new && (who == Person::Intruder || self.controls(who, address))).then_some(())?;
        let new = NewAccount {
            identifiers: vec![address.unverified()],
            ..NewAccount::default()
        };
        self.store.send(slot, Operation::Create(new))?;
        if who == Person::Owner {
            self.shut_intruder_out(slot);
        }
        factor.and_then(|factor| self.enrol(who, slot, factor, None));
        let login = self.begin(who, slot, Some("sign_up"), None)?;
        self.finish(who, login, None, Ending::Complete)
    }

    fn log_in(
        &mut self,
        who: Person,
        slot: Slot,
        first: First,
        second: Option<Factor>,
        ending: Ending,
    ) -> Option<()> {
        let login = match first {
            // RecordLogin takes a lone code on trust, because it has no room for a password.
            First::Nothing if ending == Ending::Complete => {
                self.known_credential(who, slot, second?)?;
                self.begin(who, slot, None, None)
            }
            First::Nothing => None,
            First::Password => {
                let password = self.proof(who, slot, Factor::Password)?;
                self.begin(who, slot, Some("password"), Some(password))
            }
            First::Social => {
                let own = [Address::OwnersSocial, Address::IntrudersSocial][who as usize];
                self.store.find(own).filter(|found| *found == slot)?;
                self.begin(who, slot, Some("social"), None)
            }
        }?;
        self.finish(who, login, second, ending)
    }

    /// Notes a first factor, and issues a pending login as BeginLogin does.
    fn begin(
        &mut self,
        who: Person,
        slot: Slot,
        method: Option<&'static str>,
        password: Option<UsedCredential>,
    ) -> Option<usize> {
        let (store, account) = (&self.store, self.store.account(slot)?);
        let issue =
            |method| PendingLogin::issue(&store.realm, &account, &store.activity(slot), method, store.now());
        let login = BegunLogin {
            method,
            password,
            stamp: SessionStamp::of(&store.realm, &account),
            pending: method
                .filter(|_| account.state() == AccountState::Active)
                .map(|method| issue(method).token()),
            is_pending_used: false,
        };
        Some(self.give(who, slot, Held::Login(login)))
    }

    fn newest_login(&self, who: Person, slot: Slot) -> Option<usize> {
        let has_first = |what: &Held| matches!(what, Held::Login(login) if login.method.is_some());
        self.held_by(who, slot, has_first).first().copied()
    }

    /// The account of a pending login, as GetLoginRecord finds it.
    fn find_pending(&self, slot: Slot, token: &Secret<String>) -> Option<Account> {
        let (store, pending) = (&self.store, PendingLogin::parse(&token.0)?);
        store.account(slot).filter(|account| {
            account.state() == AccountState::Active
                && pending.is_authentic(&store.realm, account)
                && pending.is_open(&store.activity(slot), store.now())
        })
    }

    fn proof(&self, who: Person, slot: Slot, factor: Factor) -> Option<UsedCredential> {
        let credential = self.known_credential(who, slot, factor)?;
        let what = match &credential.value {
            CredentialValue::PasswordHash(_) => ConsumedLoginProof::Password,
            CredentialValue::Totp(_) => ConsumedLoginProof::Totp {
                time_step: self.store.now().0 / 30_000,
            },
            CredentialValue::RecoveryCodes(codes) => ConsumedLoginProof::RecoveryCode {
                index: codes.iter().position(|code| code.use_time.is_none())? as u32,
            },
            CredentialValue::Passkey(_) => ConsumedLoginProof::Passkey {
                sign_count: 0,
                backup_state: None,
                user_verified: factor == Factor::Passkey,
            },
        };
        let (id, etag) = (credential.id, Some(credential.etag()));
        Some(UsedCredential { id, etag, what })
    }

    /// Ends the begun login `at`, with the second factor if the person has it.
    fn finish(&mut self, who: Person, at: usize, second: Option<Factor>, ending: Ending) -> Option<()> {
        let (slot, Held::Login(begun)) = (self.holdings[at].slot, self.holdings[at].what.clone()) else {
            return None;
        };
        let used = second.and_then(|factor| self.proof(who, slot, factor));
        let second = second.filter(|_| used.is_some() && ending != Ending::Put);
        let place = ItemPlace::new(SESSIONS, self.store.fresh_number().to_string());
        let session = |stamp| Some(Box::new(one_step(StepPath::Session, &place, put(Some(stamp)))));
        let mut login = Login {
            succeeded: true,
            method: begun.method.unwrap_or("code").into(),
            session: session(begun.stamp),
            ..Login::default()
        };
        match (&begun.password, begun.method) {
            _ if ending == Ending::Pending => {
                let token = begun.pending.clone()?;
                let account = self.find_pending(slot, &token)?;
                login.session = session(SessionStamp::of(&self.store.realm, &account));
                login.first_factor = FirstFactor::Pending(token);
            }
            (Some(password), _) => login.password = Some(password.clone()),
            (None, Some(_)) => login.first_factor = FirstFactor::Verified,
            (None, None) => {}
        }
        login.used = used;
        let operation = match ending {
            Ending::Complete | Ending::Pending => Operation::RecordLogin(login),
            Ending::Put => Operation::Transact(one_step(StepPath::Alone, &place, put(Some(begun.stamp)))),
            // It has no stamp, so it is safe only right after the first factor.
            Ending::Record if self.holdings[at].ended_by.is_some() || at + 1 < self.holdings.len() => {
                return None;
            }
            Ending::Record => Operation::RecordLogin(Login {
                session: None,
                ..login
            }),
            Ending::TrustedDevice if who == Person::Intruder => return None,
            Ending::TrustedDevice => {
                let waiver = Some("trusted_device".into());
                Operation::RecordLogin(Login { waiver, ..login })
            }
        };
        self.store.send(slot, operation)?;
        self.judge_login(who, at, second, ending);
        if ending != Ending::Record {
            let first_key = place.key.clone();
            self.give(who, slot, Held::Session(Cookie { place, first_key }));
        }
        Some(())
    }

    fn judge_login(&mut self, who: Person, at: usize, second: Option<Factor>, ending: Ending) {
        let slot = self.holdings[at].slot;
        let Held::Login(begun) = &mut self.holdings[at].what else {
            return;
        };
        let is_repeated = ending == Ending::Pending && std::mem::replace(&mut begun.is_pending_used, true);
        let method = begun.method;
        self.require(!is_repeated, Property::EachFactor, || {
            "a pending login works twice".into()
        });
        if ending != Ending::TrustedDevice || second.is_some() {
            self.judge_factors(slot, method.is_some(), second);
        }
        self.judge_use(at);
        self.judge_entry(
            who,
            slot,
            &format!("a login by {}", method.unwrap_or("a lone factor")),
        );
    }

    fn fail(&mut self, slot: Slot, first_factor: FirstFactor) -> Option<()> {
        let login = Login {
            method: "totp".into(),
            first_factor,
            ..Login::default()
        };
        self.store.send(slot, Operation::RecordLogin(login))
    }

    fn guess(&mut self, at: usize) -> Option<()> {
        let (slot, Held::Login(begun)) = (self.holdings[at].slot, &self.holdings[at].what) else {
            return None;
        };
        let token = begun.pending.clone().filter(|_| self.has_second_factor(slot))?;
        self.find_pending(slot, &token)?;
        self.judge_use(at);
        self.fail(slot, FirstFactor::Pending(token));
        self.judge_guess(slot);
        Some(())
    }

    pub(super) fn mail(
        &mut self,
        slot: Slot,
        typed: Address,
        purpose: CodePurpose,
        replaced: Option<IdentifierRef>,
    ) -> Option<()> {
        let seed = Secret(self.store.fresh_request_id());
        let code = verification_code(&self.store.realm, &caller(), &slot.id(), &seed);
        let new = NewVerificationCode {
            seed,
            identifier: typed.named(),
            method: "email_link".into(),
            lifetime_ms: DAY_MS,
            purpose,
            replaced,
        };
        self.store
            .send(slot, Operation::Identifier(IdentifierOperation::CreateCode(new)))?;
        self.give(Person::Owner, slot, Held::Code(code, purpose, typed));
        Some(())
    }

    fn follow_link(&mut self, who: Person, at: usize) -> Option<()> {
        let (slot, Held::Code(code, purpose, to)) = (self.holdings[at].slot, self.holdings[at].what.clone())
        else {
            return None;
        };
        let before = self.store.account(slot)?;
        let password = (purpose == CodePurpose::SetPassword).then(|| self.invent_password(who));
        let password = password.map(|hash| (CredentialId::of_request(self.store.fresh_request_id()), hash));
        let had_password = self
            .credential_of_kind(slot, CredentialKind::PasswordHash)
            .is_some();
        let redemption = Redemption {
            code,
            purpose,
            password,
        };
        self.store.send(
            slot,
            Operation::Identifier(IdentifierOperation::RedeemCode(redemption)),
        )?;
        self.judge_use(at);
        self.holdings[at].ended_by = Some("its use");
        if who == Person::Intruder {
            let now = self.store.now();
            self.truth(slot).intrusion.get_or_insert(now);
        }
        if purpose == CodePurpose::SetPassword && had_password {
            self.end_access(slot, "a reset of the password", None);
        }
        if !purpose.grants_access() {
            return Some(());
        }
        // An import vouches for the account whose address it has brought.
        if before
            .identifiers
            .iter()
            .all(|one| one.verification.is_none() && one.origin.is_local)
        {
            self.note_first_proof(who, slot, to);
        }
        let login = self.begin(who, slot, Some("email_link"), None)?;
        self.finish(who, login, None, Ending::Complete)
    }

    fn note_first_proof(&mut self, who: Person, slot: Slot, to: Address) {
        self.end_access(slot, "the first proof of an address", None);
        // What an import brought stays, so it still works if it was stolen.
        let stolen = self.known_credential(Person::Intruder, slot, Factor::Password);
        let is_alone = !self.intruder_reads_mail && !stolen.is_some_and(|one| one.imported);
        if who == Person::Owner && is_alone && !self.controls(Person::Intruder, to) {
            self.shut_intruder_out(slot);
        }
    }

    fn try_everything(&mut self, who: Person, slot: Slot) -> Option<()> {
        self.store.account(slot)?;
        for at in self.held_by(who, slot, |_| true) {
            match &self.holdings[at].what {
                Held::Session(_) | Held::Token(_) => _ = self.present(who, at),
                Held::Login(_) if self.holdings[at].ended_by.is_none() => {}
                Held::Login(_) => _ = self.finish(who, at, Some(Factor::Totp), Ending::Pending),
                Held::Code(..) => _ = self.follow_link(who, at),
            }
        }
        if who == Person::Owner {
            return Some(());
        }
        for own in [Address::Den, Address::Lookalike] {
            if self
                .visit(who, slot, Visit::AskForCode(own, CodePurpose::LogIn))
                .is_some()
            {
                self.follow_link(who, self.holdings.len() - 1);
            }
        }
        self.log_in(who, slot, First::Password, Some(Factor::Totp), Ending::Complete)
            .or_else(|| {
                self.log_in(
                    who,
                    slot,
                    First::Social,
                    Some(Factor::SecurityKey),
                    Ending::Complete,
                )
            })
            .or_else(|| self.log_in(who, slot, First::Nothing, Some(Factor::Passkey), Ending::Complete))
    }

    /// Presents a session or a token. Returns the account that it opens.
    pub(super) fn present(&mut self, who: Person, at: usize) -> Option<Slot> {
        let (place, what) = match &self.holdings[at].what {
            Held::Session(cookie) => (&cookie.place, "a session"),
            Held::Token(place) => (place, "a token"),
            Held::Login(_) | Held::Code(..) => return None,
        };
        let slot = self.store.check(place)?;
        self.judge_use(at);
        self.judge_entry(who, slot, what);
        Some(slot)
    }
}
