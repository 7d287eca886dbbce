//! What each party knows and holds, and the checks of the properties. No check uses the rule that
//! it judges.

use std::collections::BTreeMap;

use holdfast_accounts::UsedCredential;
use holdfast_types::*;

use super::moves::{Address, Factor, Loot, Person, Slot};
use super::store::Store;

/// How many wrong second factors an account takes by default.
const GUESSES_MAX: u32 = 10;

/// The properties. A game ends when it violates one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    /// A login needs each factor that the account requires, and guesses are limited.
    EachFactor,
    /// What was ended stays ended, and an intruder who was shut out neither gets in nor changes the
    /// account, unless he steals again.
    AccessEnds,
    /// A ban ends or shortens only by its own time, or by a request that says so.
    BansHold,
}

/// A session, a token, a login or a code.
#[derive(Debug, Clone)]
pub(super) struct Holding {
    pub(super) slot: Slot,
    pub(super) what: Held,
    holders: [bool; 2],
    /// What has ended it, if anything.
    pub(super) ended_by: Option<&'static str>,
}

#[derive(Debug, Clone)]
pub(super) enum Held {
    Session(Cookie),
    Token(ItemPlace),
    Login(BegunLogin),
    Code(Secret<String>, CodePurpose, Address),
}

#[derive(Debug, Clone)]
pub(super) struct Cookie {
    pub(super) place: ItemPlace,
    /// The key before the first rotation.
    pub(super) first_key: String,
}

/// What the service has verified of a login, before any second factor.
#[derive(Debug, Clone)]
pub(super) struct BegunLogin {
    /// The method of the first factor, if there was one.
    pub(super) method: Option<&'static str>,
    pub(super) password: Option<UsedCredential>,
    pub(super) stamp: SessionStamp,
    pub(super) pending: Option<Secret<String>>,
    pub(super) is_pending_used: bool,
}

/// What is true of an account, whatever the store says.
#[derive(Debug, Clone, Default)]
pub(super) struct Truth {
    /// The owner has created or proved it, or support has given it back.
    pub(super) is_owners: bool,
    /// The intruder has stolen nothing since then.
    pub(super) is_safe: bool,
    /// When the intruder first got in. Support finds that out.
    pub(super) intrusion: Option<Millis>,
    pub(super) merged_into: Option<Slot>,
    /// When each ban that support has asked for ends.
    pub(super) bans: BTreeMap<&'static str, Millis>,
    pub(super) wrong_guesses: u32,
}

/// The secret of a credential, and whether the owner and the intruder know it.
type KnownSecret = (Vec<u8>, Factor, [bool; 2]);

pub(super) struct Game {
    pub(super) store: Store,
    pub(super) holdings: Vec<Holding>,
    secrets: Vec<KnownSecret>,
    pub(super) intruder_reads_mail: bool,
    truths: [Truth; 3],
    /// The account that support's form shows.
    pub(super) form: Option<Account>,
    pub(super) violation: Option<(Property, String)>,
}

impl Game {
    pub(super) fn new() -> Self {
        Game {
            store: Store::new(),
            holdings: Vec::new(),
            secrets: Vec::new(),
            intruder_reads_mail: false,
            truths: Default::default(),
            form: None,
            violation: None,
        }
    }

    pub(super) fn truth(&mut self, slot: Slot) -> &mut Truth {
        &mut self.truths[slot as usize]
    }

    pub(super) fn require(&mut self, holds: bool, property: Property, otherwise: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some((property, otherwise()));
        }
    }

    pub(super) fn controls(&self, who: Person, address: Address) -> bool {
        match address {
            Address::Home => who == Person::Owner || self.intruder_reads_mail,
            Address::Work | Address::OwnersSocial => who == Person::Owner,
            Address::Den | Address::Lookalike | Address::IntrudersSocial => who == Person::Intruder,
        }
    }

    pub(super) fn give(&mut self, who: Person, slot: Slot, what: Held) -> usize {
        let holders = match what {
            Held::Code(_, _, to) => [Person::Owner, Person::Intruder].map(|one| self.controls(one, to)),
            _ => [who == Person::Owner, who == Person::Intruder],
        };
        let ended_by = None;
        self.holdings.push(Holding {
            slot,
            what,
            holders,
            ended_by,
        });
        self.holdings.len() - 1
    }

    /// The positions of a person's holdings, the newest first.
    pub(super) fn held_by(&self, who: Person, slot: Slot, is_wanted: fn(&Held) -> bool) -> Vec<usize> {
        let all = self.holdings.iter().enumerate().rev();
        all.filter(|(_, one)| one.holders[who as usize] && one.slot == slot && is_wanted(&one.what))
            .map(|(at, _)| at)
            .collect()
    }

    pub(super) fn learn(&mut self, who: Person, factor: Factor, value: &CredentialValue) {
        let knowers = [who == Person::Owner, who == Person::Intruder];
        self.secrets.push((secret_of(value).to_vec(), factor, knowers));
    }

    /// The account's credential of this kind whose secret the person knows.
    pub(super) fn known_credential(&self, who: Person, slot: Slot, factor: Factor) -> Option<Credential> {
        self.store.credentials(slot).into_iter().find(|one| {
            self.entry_of(one)
                .is_some_and(|(_, kind, knowers)| *kind == factor && knowers[who as usize])
        })
    }

    fn entry_of(&self, credential: &Credential) -> Option<&KnownSecret> {
        self.secrets
            .iter()
            .find(|(secret, ..)| secret == secret_of(&credential.value))
    }

    pub(super) fn steal(&mut self, loot: Loot) {
        self.intruder_reads_mail |= loot == Loot::Mailbox;
        for (_, factor, [owner, intruder]) in &mut self.secrets {
            *intruder |= *owner && loot == Loot::Secrets(*factor);
        }
        for Holding { what, holders, .. } in &mut self.holdings {
            let place = match what {
                Held::Code(_, _, Address::Home) => Some(Loot::Mailbox),
                Held::Code(..) => None,
                Held::Session(_) | Held::Token(_) | Held::Login(_) => Some(Loot::Cookies),
            };
            holders[Person::Intruder as usize] |= place == Some(loot);
        }
        self.truths.iter_mut().for_each(|truth| truth.is_safe = false);
    }

    /// Notes that the account is the owner's alone from now on.
    pub(super) fn shut_intruder_out(&mut self, slot: Slot) {
        let truth = self.truth(slot);
        (truth.is_owners, truth.is_safe, truth.intrusion) = (true, true, None);
    }

    /// Notes that the account's sessions, logins and codes have ended, except for `kept`.
    pub(super) fn end_access(&mut self, slot: Slot, cause: &'static str, kept: Option<usize>) {
        for (at, one) in self.holdings.iter_mut().enumerate() {
            let stays = matches!(one.what, Held::Token(_) | Held::Code(_, CodePurpose::Verify, _));
            if one.slot == slot && !stays && kept != Some(at) {
                one.ended_by.get_or_insert(cause);
            }
        }
    }

    /// Judges that the store has accepted a holding.
    pub(super) fn judge_use(&mut self, at: usize) {
        let Holding { what, ended_by, .. } = &self.holdings[at];
        let name = match what {
            Held::Session(_) => "a session",
            Held::Token(_) => "a token",
            Held::Login(_) => "a begun login",
            Held::Code(..) => "a code",
        };
        if let Some(cause) = *ended_by {
            self.require(false, Property::AccessEnds, || {
                format!("{name} works after {cause}")
            });
        }
    }

    /// Judges that the service has let someone in, with `what`.
    pub(super) fn judge_entry(&mut self, who: Person, slot: Slot, what: &str) {
        let (now, is_safe) = (self.store.now(), self.truth(slot).is_safe);
        if who == Person::Intruder {
            self.require(!is_safe, Property::AccessEnds, || {
                format!("the intruder was shut out, but gets in with {what}")
            });
            self.truth(slot).intrusion.get_or_insert(now);
        }
        let is_banned = !self.bans_in_force(slot).is_empty();
        self.require(!is_banned, Property::BansHold, || {
            format!("{what} opens a banned account")
        });
    }

    /// Judges the factors of a login that has succeeded.
    pub(super) fn judge_factors(&mut self, slot: Slot, has_first: bool, second: Option<Factor>) {
        let has_both = (has_first && second.is_some()) || second == Some(Factor::Passkey);
        if has_both {
            self.truth(slot).wrong_guesses = 0;
        }
        self.require(
            has_both || !self.has_second_factor(slot),
            Property::EachFactor,
            || "one factor opens an account that requires two".into(),
        );
    }

    pub(super) fn has_second_factor(&self, slot: Slot) -> bool {
        let is_second = |one| {
            matches!(
                self.entry_of(one),
                Some((_, Factor::Totp | Factor::SecurityKey, _))
            )
        };
        self.store.credentials(slot).iter().any(is_second)
    }

    /// Judges that the service has checked a wrong second factor, and reported it.
    pub(super) fn judge_guess(&mut self, slot: Slot) {
        self.truth(slot).wrong_guesses += 1;
        let is_open = self
            .store
            .account(slot)
            .is_some_and(|one| one.state() == AccountState::Active);
        let has_more = self.truth(slot).wrong_guesses < GUESSES_MAX;
        self.require(has_more || !is_open, Property::EachFactor, || {
            "wrong second factors do not lock the account".into()
        });
    }

    /// What the intruder must not change, of each account from which he is shut out.
    pub(super) fn safe_accounts(&self) -> Vec<(Slot, Option<Account>, Vec<Credential>)> {
        let safe = Slot::ALL
            .into_iter()
            .filter(|slot| self.truths[*slot as usize].is_safe);
        // Anyone may ask for a code. That makes a new revision, and a hold then names the last one.
        let content = |account: Account| Account {
            revision: 0,
            update_time: Millis(0),
            legal_holds: Vec::new(),
            ..account
        };
        safe.map(|slot| {
            (
                slot,
                self.store.account(slot).map(content),
                self.store.credentials(slot),
            )
        })
        .collect()
    }

    /// The account, and those that are merged into it.
    pub(super) fn members(&self, slot: Slot) -> Vec<Slot> {
        let is_member = |one: &Slot| *one == slot || self.truths[*one as usize].merged_into == Some(slot);
        Slot::ALL.into_iter().filter(is_member).collect()
    }

    fn bans_in_force(&self, slot: Slot) -> Vec<(&'static str, Millis)> {
        let all = self
            .members(slot)
            .into_iter()
            .flat_map(|one| self.truths[one as usize].bans.clone());
        all.filter(|(_, end)| *end > self.store.now()).collect()
    }

    /// Brings the truths up to date after a move, and judges the credentials and the bans.
    pub(super) fn judge_state(&mut self) {
        for slot in Slot::ALL {
            let Some(account) = self.store.account(slot) else {
                continue;
            };
            let end_of = |code: &str| {
                let stored = account.restrictions.iter().find(|one| one.code == code);
                stored.map(|one| one.expire_time.unwrap_or(Millis(u64::MAX)))
            };
            // No store can keep out someone who reads the owner's mail, unless it blocks all codes.
            if self.intruder_reads_mail && end_of("takeover").is_none() {
                self.truth(slot).is_safe = false;
            }
            let knows = |one: &Credential| self.entry_of(one).is_some_and(|(_, _, [_, intruder])| *intruder);
            let is_open =
                self.truths[slot as usize].is_safe && self.store.credentials(slot).iter().any(knows);
            self.require(!is_open, Property::AccessEnds, || {
                "the intruder was shut out, but knows a credential".into()
            });
            if self.truth(slot).wrong_guesses > 0 && !self.has_second_factor(slot) {
                self.truth(slot).wrong_guesses = 0;
            }
            for (code, end) in self.bans_in_force(slot) {
                let holds = end_of(code) >= Some(end) || account.deletion.is_some();
                self.require(holds, Property::BansHold, || match end_of(code) {
                    Some(_) => "a ban is shorter than support asked for".into(),
                    None => "a ban that nobody has lifted is missing".into(),
                });
            }
        }
    }
}

fn secret_of(value: &CredentialValue) -> &[u8] {
    match value {
        CredentialValue::PasswordHash(hash) => hash.0.as_bytes(),
        CredentialValue::Passkey(passkey) => &passkey.raw_id,
        CredentialValue::Totp(totp) => &totp.secret.0,
        CredentialValue::RecoveryCodes(codes) => codes[0].hash.0.as_bytes(),
    }
}
