//! The accounts and identifiers that clients compete for, and what the clients know about them.
//!
//! An account's id is never reused after a purge, so each entry of the pool has generations: `h2.0`
//! is followed by `h2.1`. What clients know about accounts only helps them to send requests that
//! often succeed. The judges do not use it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::dice::Dice;
use crate::config::Action;
use crate::history::{AccountView, Output, Reason, State};

/// The number of consistency tokens that are kept for reads from other nodes.
const CONSISTENCY_TOKENS_MAX: usize = 32;
/// The maximum number of pool entries that are tried when searching for an account in a certain
/// state.
const FIND_ACCOUNT_ATTEMPTS_MAX: usize = 24;

/// The accounts, identifiers and consistency tokens that all clients share.
#[derive(Debug, Clone)]
pub(super) struct AccountPool(Arc<Mutex<PoolState>>);

#[derive(Debug)]
struct PoolState {
    /// The accounts of the pool. The hot ones come first.
    entries: Vec<PoolEntry>,
    hot: usize,
    /// Canonical identifiers.
    identifiers: Vec<String>,
    tokens: VecDeque<Token>,
    tallies: BTreeMap<Action, ActionCounts>,
}

#[derive(Debug, Default)]
struct PoolEntry {
    generation: u32,
    /// The newest state of the entry's current account that any client has seen.
    seen: Option<AccountView>,
}

/// A consistency token and its origin.
#[derive(Debug, Clone)]
pub(super) struct Token {
    /// The operation whose answer contained the token.
    pub(super) operation: u64,
    /// The log index in the token.
    pub(super) position: u64,
    /// The account in that answer, if there was exactly one.
    pub(super) account: Option<String>,
    /// The token.
    pub(super) bytes: Vec<u8>,
}

/// How often an action was tried, and how often its main call succeeded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ActionCounts {
    /// How often the action was tried.
    pub tried: u64,
    /// How often the action's main call succeeded.
    pub done: u64,
}

impl AccountPool {
    pub(super) fn new(hot_accounts: u32, tail_accounts: u32, identifiers: u32) -> Self {
        let hot = hot_accounts.max(1) as usize;
        let mut entries = Vec::new();
        entries.resize_with(hot + tail_accounts as usize, PoolEntry::default);
        AccountPool(Arc::new(Mutex::new(PoolState {
            entries,
            hot,
            identifiers: (0..identifiers.max(1)).map(contested_identifier).collect(),
            tokens: VecDeque::new(),
            tallies: BTreeMap::new(),
        })))
    }

    /// A random account ID from the pool. Sometimes it is the ID of a purged account that a newer
    /// account has replaced.
    pub(super) fn random_account(&self, dice: &mut Dice, hot_share: f64) -> String {
        let inner = self.lock();
        let at = inner.draw_index(dice, hot_share);
        let generation = inner.entries[at].generation;
        let past = u32::from(generation > 0 && dice.percent_chance(5));
        inner.account_id(at, generation - past)
    }

    /// An account that no client has seen yet, if one is found quickly.
    pub(super) fn unseen_account(&self, dice: &mut Dice, hot_share: f64) -> Option<String> {
        self.find_account(dice, hot_share, |seen| seen.is_none())
    }

    /// An account that was last seen in this state, if one is found quickly.
    pub(super) fn account_in_state(&self, dice: &mut Dice, hot_share: f64, state: State) -> Option<String> {
        self.find_account(dice, hot_share, |seen| {
            seen.is_some_and(|seen| seen.state == state)
        })
    }

    fn find_account(
        &self,
        dice: &mut Dice,
        hot_share: f64,
        wanted: impl Fn(Option<&AccountView>) -> bool,
    ) -> Option<String> {
        let inner = self.lock();
        (0..FIND_ACCOUNT_ATTEMPTS_MAX).find_map(|_| {
            let at = inner.draw_index(dice, hot_share);
            let entry = &inner.entries[at];
            wanted(entry.seen.as_ref()).then(|| inner.account_id(at, entry.generation))
        })
    }

    /// The last known state of an account.
    pub(super) fn last_seen(&self, account: &str) -> Option<AccountView> {
        let inner = self.lock();
        let at = inner.index_of(account)?;
        inner.entries[at].seen.clone()
    }

    /// An identifier that all clients compete for.
    pub(super) fn random_identifier(&self, dice: &mut Dice) -> String {
        let inner = self.lock();
        let at = dice.below(inner.identifiers.len() as u64) as usize;
        inner.identifiers[at].clone()
    }

    /// Stores a consistency token, so that any client can use it for a read.
    pub(super) fn store_token(&self, token: Token) {
        let mut inner = self.lock();
        if inner.tokens.len() == CONSISTENCY_TOKENS_MAX {
            inner.tokens.pop_front();
        }
        inner.tokens.push_back(token);
    }

    /// A random consistency token among those that clients have received.
    pub(super) fn random_token(&self, dice: &mut Dice) -> Option<Token> {
        let inner = self.lock();
        let count = inner.tokens.len() as u64;
        let at = if count == 0 {
            return None;
        } else {
            dice.below(count)
        };
        inner.tokens.get(at as usize).cloned()
    }

    /// Updates the known state from an answer about `account`.
    pub(super) fn record_answer(&self, account: Option<&str>, output: &Output) {
        let mut inner = self.lock();
        match (output, account) {
            (Output::Changed { account, .. } | Output::Account(account), _) => inner.update_view(account),
            (Output::Batch { accounts, .. } | Output::Page { accounts, .. }, _) => {
                accounts.iter().for_each(|account| inner.update_view(account));
            }
            (Output::Purged, Some(account)) => inner.advance_to_next_account_id(account),
            (Output::Touched { .. } | Output::Imported { .. } | Output::NotFound | Output::Purged, _) => {}
        }
    }

    /// Updates the known state from a refusal.
    pub(super) fn record_refusal(&self, account: &str, reason: &Reason) {
        if *reason == Reason::AccountPurged {
            self.lock().advance_to_next_account_id(account);
        }
    }

    /// Counts an attempt at an action, and whether it succeeded.
    pub(super) fn count_action(&self, action: Action, done: bool) {
        let mut inner = self.lock();
        let tally = inner.tallies.entry(action).or_default();
        tally.tried += 1;
        tally.done += u64::from(done);
    }

    /// How often each action was tried and succeeded.
    pub(super) fn action_counts(&self) -> BTreeMap<Action, ActionCounts> {
        self.lock().tallies.clone()
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.0.lock()
    }
}

impl PoolState {
    fn draw_index(&self, dice: &mut Dice, hot_share: f64) -> usize {
        let tail = self.entries.len() - self.hot;
        match tail {
            0 => dice.below(self.hot as u64) as usize,
            _ if dice.chance(hot_share) => dice.below(self.hot as u64) as usize,
            _ => self.hot + dice.below(tail as u64) as usize,
        }
    }

    fn account_id(&self, at: usize, generation: u32) -> String {
        let kind = if at < self.hot { 'h' } else { 't' };
        format!("{kind}{at}.{generation}")
    }

    /// The index of the pool entry that currently uses this account id.
    fn index_of(&self, account: &str) -> Option<usize> {
        let (entry, generation) = account.get(1..)?.split_once('.')?;
        let (at, generation) = (entry.parse::<usize>().ok()?, generation.parse::<u32>().ok()?);
        (self.entries.get(at)?.generation == generation).then_some(at)
    }

    fn update_view(&mut self, account: &AccountView) {
        let Some(at) = self.index_of(&account.account) else {
            return;
        };
        if account.state == State::Deleted {
            return self.advance_to_next_account_id(&account.account);
        }
        let seen = &mut self.entries[at].seen;
        if seen.as_ref().is_none_or(|seen| seen.revision <= account.revision) {
            *seen = Some(account.clone());
        }
    }

    fn advance_to_next_account_id(&mut self, account: &str) {
        if let Some(at) = self.index_of(account) {
            let entry = &mut self.entries[at];
            entry.generation += 1;
            entry.seen = None;
        }
    }
}

/// The canonical form of the `n`-th identifier that all clients compete for.
pub(super) fn contested_identifier(n: u32) -> String {
    match n % 4 {
        0 | 1 => format!("user{n}@example.com"),
        2 => format!("name{n}"),
        _ => format!("+4179{:07}", 1_234_000 + n),
    }
}
