//! What the owner, the intruder, support and the passing of time can do. A move does not depend on
//! the state, so a history stays playable without any of its moves.

use holdfast_types::{CodePurpose, SplitMix64};

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const DAY_MS: u64 = 1_440 * MINUTE_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Ann,
    Bob,
    Cid,
}

impl Slot {
    pub(super) const ALL: [Slot; 3] = [Slot::Ann, Slot::Bob, Slot::Cid];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Person {
    Owner,
    Intruder,
}

/// A mailbox or a social login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Address {
    Home,
    Work,
    OwnersSocial,
    Den,
    /// The intruder's mailbox, with the canonical form of `Home`.
    Lookalike,
    IntrudersSocial,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Factor {
    Password,
    Totp,
    RecoveryCodes,
    /// A passkey that verifies its user.
    Passkey,
    /// A passkey that does not, and is stored as a second factor.
    SecurityKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum First {
    Nothing,
    Password,
    Social,
}

/// How the service ends a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// CompleteLogin, with all that it has verified.
    Complete,
    /// CompleteLogin, with a pending login.
    Pending,
    /// A put with the session stamp.
    Put,
    /// RecordLogin, and a cookie of its own.
    Record,
    /// CompleteLogin with a waiver. Only the owner has a trusted device.
    TrustedDevice,
}

/// What anyone can ask of the login service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visit {
    SignUp(Address, Option<Factor>),
    LogIn(First, Option<Factor>, Ending),
    /// Goes on with the newest login that has passed its first factor.
    Resume(Option<Factor>, Ending),
    GuessPasswords,
    GuessSecondFactors,
    AskForCode(Address, CodePurpose),
    /// Redeems the newest code that the person has.
    FollowLink,
    /// Uses every session, token, login, code and secret that the person has ever had.
    TryEverything,
}

/// What needs a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Enrol(Factor),
    Revoke(Factor),
    Add(Address),
    Remove(Address),
    ReplacePrimary(Address),
    AskToMoveTo(Address),
    TakeFrom(Slot, Address),
    Absorb(Slot),
    CreateToken,
    Consent,
    Refresh,
    LogOut,
    LogOutOthers,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loot {
    Secrets(Factor),
    Cookies,
    Mailbox,
}

/// The code of a ban, and its length in days.
pub(super) type Ban = (&'static str, Option<u64>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    Ban(Ban),
    Shorten(Ban),
    Lift(&'static str),
    /// Writes the list of restrictions, and thinks only of this one.
    SetBans(Ban),
    SetBansInTransaction(Ban),
    OpenForm,
    /// Writes back the account that the form shows, with or without its etag.
    SaveForm(bool),
    EndSessions,
    EndSessionsOfRealm,
    HandleTakeover,
    /// The owner has the mailbox back, so support lifts the restriction of the takeover.
    Reopen,
    Undelete,
    Absorb(Slot),
    UndoMerge,
    Release(Address),
    Hold(bool),
    Purge,
}

/// What imports, restores and background tasks do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Upsert(Option<Ban>),
    Patch(Ban),
    Restore,
    Compare,
    ReapplyBan(Ban),
    ReapplyPurge,
    LoseKey,
    Housekeeping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    Visit(Person, Slot, Visit),
    Change(Person, Slot, Setting),
    Steal(Loot),
    Support(Slot, Support),
    Job(Slot, Job),
    Wait(u64),
}

/// Draws the moves of one game. Each game leaves out a random part of the kinds, so that the others
/// meet more often (Groce and others, *Swarm Testing*, 2012).
pub(super) struct Dice {
    numbers: SplitMix64,
    kinds: Vec<Draw>,
    slots: &'static [Slot],
}

type Draw = fn(&mut Dice) -> Move;

/// Each kind of move, with the percentage of games that have it, and its weight in them.
#[rustfmt::skip]
const KINDS: &[(u64, usize, Draw)] = &[
    (100, 2, |d| d.visit(|d| Visit::SignUp(d.email(), d.maybe(|_| Factor::Password)))),
    (100, 3, |d| d.visit(|d| Visit::LogIn(d.first(), d.maybe(Dice::second), d.ending()))),
    (50, 2, |d| d.visit(|d| Visit::Resume(d.maybe(Dice::second), d.ending()))),
    (10, 1, |d| d.visit(|_| Visit::GuessPasswords)),
    (25, 2, |d| d.visit(|_| Visit::GuessSecondFactors)),
    (70, 4, |d| d.visit(|d| Visit::AskForCode(d.email(), d.purpose()))),
    (70, 3, |d| d.visit(|_| Visit::FollowLink)),
    (100, 2, |d| d.visit(|_| Visit::TryEverything)),
    (60, 3, |d| d.change(|d| Setting::Enrol(d.factor()))),
    (20, 1, |d| d.change(|d| Setting::Revoke(d.factor()))),
    (50, 2, |d| d.change(|d| Setting::Add(d.address()))),
    (20, 1, |d| d.change(|d| Setting::Remove(d.address()))),
    (25, 1, |d| d.change(|d| Setting::ReplacePrimary(d.email()))),
    (30, 2, |d| d.change(|d| Setting::AskToMoveTo(d.email()))),
    (15, 2, |d| d.change(|d| Setting::TakeFrom(d.slot(), d.address()))),
    (25, 2, |d| d.change(|d| Setting::Absorb(d.slot()))),
    (40, 1, |d| d.change(|_| Setting::CreateToken)),
    (10, 1, |d| d.change(|_| Setting::Consent)),
    (25, 2, |d| d.change(|_| Setting::Refresh)),
    (15, 1, |d| d.change(|_| Setting::LogOut)),
    (20, 1, |d| d.change(|_| Setting::LogOutOthers)),
    (25, 1, |d| d.change(|_| Setting::Delete)),
    (40, 1, |d| Move::Steal(Loot::Secrets(d.factor()))),
    (40, 1, |_| Move::Steal(Loot::Cookies)),
    (30, 1, |_| Move::Steal(Loot::Mailbox)),
    (35, 1, |d| d.support(|d| Support::Ban(d.ban()))),
    (10, 1, |d| d.support(|d| Support::Shorten(d.ban()))),
    (50, 2, |d| d.support(|d| Support::Lift(d.pick(&["fraud", "spam", "login_failures", "secrets_lost"])))),
    (10, 1, |d| d.support(|d| Support::SetBans(d.ban()))),
    (10, 1, |d| d.support(|d| Support::SetBansInTransaction(d.ban()))),
    (40, 1, |d| d.support(|_| Support::OpenForm)),
    (40, 1, |d| d.support(|d| Support::SaveForm(d.pick(&[true, false])))),
    (20, 1, |d| d.support(|_| Support::EndSessions)),
    (10, 1, |d| d.support(|_| Support::EndSessionsOfRealm)),
    (50, 1, |d| d.support(|_| Support::HandleTakeover)),
    (90, 2, |d| d.support(|_| Support::Reopen)),
    (40, 1, |d| d.support(|_| Support::Undelete)),
    (20, 2, |d| d.support(|d| Support::Absorb(d.slot()))),
    (70, 1, |d| d.support(|_| Support::UndoMerge)),
    (15, 1, |d| d.support(|d| Support::Release(d.email()))),
    (10, 1, |d| d.support(|d| Support::Hold(d.pick(&[true, false])))),
    (3, 1, |d| d.support(|_| Support::Purge)),
    (15, 1, |d| d.job(|d| Job::Upsert(d.maybe(Dice::ban)))),
    (10, 1, |d| d.job(|d| Job::Patch(d.ban()))),
    (10, 1, |d| d.job(|_| Job::Restore)),
    (10, 1, |d| d.job(|_| Job::Compare)),
    (10, 1, |d| d.job(|d| Job::ReapplyBan(d.ban()))),
    (3, 1, |d| d.job(|_| Job::ReapplyPurge)),
    (5, 1, |d| d.job(|_| Job::LoseKey)),
    (10, 1, |d| d.job(|_| Job::Housekeeping)),
    (30, 1, |d| Move::Wait(d.pick(&[20 * MINUTE_MS, 2 * DAY_MS, 31 * DAY_MS]))),
];

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        let mut numbers = SplitMix64::new(seed);
        let chosen = KINDS.iter().filter(|(percent, ..)| numbers.below(100) < *percent);
        let kinds = chosen.flat_map(|&(_, weight, draw)| vec![draw; weight]).collect();
        let slots = &Slot::ALL[..[1, 1, 2, 2, 3][numbers.below(5) as usize]];
        Dice {
            numbers,
            kinds,
            slots,
        }
    }

    pub(super) fn next_move(&mut self) -> Move {
        let draw = self.kinds[self.numbers.below(self.kinds.len() as u64) as usize];
        draw(self)
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.numbers.below(all.len() as u64) as usize]
    }

    fn maybe<T>(&mut self, draw: fn(&mut Self) -> T) -> Option<T> {
        (self.numbers.below(3) > 0).then(|| draw(self))
    }

    fn visit(&mut self, draw: fn(&mut Self) -> Visit) -> Move {
        Move::Visit(self.person(), self.slot(), draw(self))
    }

    fn change(&mut self, draw: fn(&mut Self) -> Setting) -> Move {
        Move::Change(self.person(), self.slot(), draw(self))
    }

    fn support(&mut self, draw: fn(&mut Self) -> Support) -> Move {
        Move::Support(self.slot(), draw(self))
    }

    fn job(&mut self, draw: fn(&mut Self) -> Job) -> Move {
        Move::Job(self.slot(), draw(self))
    }

    fn person(&mut self) -> Person {
        self.pick(&[Person::Owner, Person::Intruder])
    }

    fn slot(&mut self) -> Slot {
        self.pick(self.slots)
    }

    fn email(&mut self) -> Address {
        use Address::*;
        self.pick(&[Home, Home, Home, Work, Den, Lookalike])
    }

    fn address(&mut self) -> Address {
        use Address::*;
        self.pick(&[Home, Work, OwnersSocial, Den, Lookalike, IntrudersSocial])
    }

    fn factor(&mut self) -> Factor {
        self.maybe(Dice::second).unwrap_or(Factor::Password)
    }

    fn first(&mut self) -> First {
        self.pick(&[First::Password, First::Password, First::Social, First::Nothing])
    }

    fn second(&mut self) -> Factor {
        use Factor::*;
        self.pick(&[Totp, Totp, RecoveryCodes, Passkey, SecurityKey])
    }

    fn ending(&mut self) -> Ending {
        use Ending::*;
        self.pick(&[Complete, Pending, Put, Record, TrustedDevice])
    }

    fn purpose(&mut self) -> CodePurpose {
        use CodePurpose::*;
        self.pick(&[Verify, LogIn, SetPassword, Return])
    }

    fn ban(&mut self) -> Ban {
        (
            self.pick(&["fraud", "fraud", "spam"]),
            self.pick(&[None, Some(1), Some(40)]),
        )
    }
}
