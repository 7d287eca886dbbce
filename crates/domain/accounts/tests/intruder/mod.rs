//! An owner, an intruder and support play random games against the account rules, with the default
//! settings and through a careless login service. No game may violate a [`Property`].
//!
//! Games are numbered, and a number always gives the same game. A failure shows the shortest
//! history that it can find. `INTRUDER_GAMES=1000000` plays more of them.

mod logins;
mod model;
mod moves;
mod settings;
mod store;
mod support;

use std::collections::BTreeSet;

use model::{Game, Property};
use moves::{Dice, Move, Person};

const GAMES: u64 = 2_000;
const MOVES_PER_GAME: usize = 80;
/// The time between two moves. Each move gets a new TOTP code, and no two refreshes race.
const MOVE_MS: u64 = 30_000;

impl Game {
    fn play(&mut self, one: Move) {
        let is_intruders = matches!(
            one,
            Move::Visit(Person::Intruder, ..) | Move::Change(Person::Intruder, ..)
        );
        let (requests, safe) = (self.store.requests, is_intruders.then(|| self.safe_accounts()));
        match one {
            Move::Visit(who, slot, visit) => _ = self.visit(who, slot, visit),
            Move::Change(who, slot, setting) => _ = self.change(who, slot, setting),
            Move::Steal(loot) => self.steal(loot),
            Move::Support(slot, support) => _ = self.support(slot, support),
            Move::Job(slot, job) => _ = self.job(slot, job),
            Move::Wait(ms) => self.store.wait(ms),
        }
        if self.store.requests == requests {
            return;
        }
        let is_untouched = safe.is_none_or(|safe| safe == self.safe_accounts());
        self.require(is_untouched, Property::AccessEnds, || {
            "the intruder was shut out, but changes the account".into()
        });
        self.store.wait(MOVE_MS);
        self.judge_state();
    }
}

/// Plays the moves until one violates a property.
fn play(history: &[Move]) -> Game {
    let mut game = Game::new();
    for one in history {
        if game.violation.is_none() {
            game.play(*one);
        }
    }
    game
}

fn history_of(number: u64) -> Vec<Move> {
    let mut dice = Dice::new(number);
    (0..MOVES_PER_GAME).map(|_| dice.next_move()).collect()
}

/// Removes moves for as long as the violation stays the same.
fn shrink(mut history: Vec<Move>) -> Vec<Move> {
    let violation = play(&history).violation;
    loop {
        let length = history.len();
        for at in (0..length).rev() {
            let removed = history.remove(at);
            if play(&history).violation != violation {
                history.insert(at, removed);
            }
        }
        if history.len() == length {
            return history;
        }
    }
}

#[test]
fn no_game_violates_a_property_and_each_operation_is_played() {
    let games = std::env::var("INTRUDER_GAMES").map_or(GAMES, |games| games.parse().unwrap());
    let mut unplayed = BTreeSet::from_iter(store::OPERATIONS);
    for number in 0..games {
        let game = play(&history_of(number));
        if let Some(violation) = game.violation {
            let moves = shrink(history_of(number))
                .into_iter()
                .map(|one| format!("{one:?}"));
            panic!(
                "game {number} ends with {violation:?}:\n{}",
                moves.collect::<Vec<_>>().join("\n")
            );
        }
        unplayed.retain(|name| !game.store.accepted.contains(*name));
    }
    assert!(unplayed.is_empty(), "no game has succeeded with {unplayed:?}");
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_bug_violates_its_property() {
    use Property::{AccessEnds, BansHold, EachFactor};
    let bugs = [
        ("one-factor-is-enough", EachFactor),
        ("stamped-put-skips-the-second-factor", EachFactor),
        ("second-factor-never-locks", EachFactor),
        ("password-resets-second-factor-failures", EachFactor),
        ("pending-login-works-twice", EachFactor),
        ("pending-login-survives-the-stamp", AccessEnds),
        ("code-survives-end-of-sessions", AccessEnds),
        ("code-for-another-spelling", AccessEnds),
        ("code-during-takeover", AccessEnds),
        ("first-proof-keeps-stranger", AccessEnds),
        ("look-alike-displaces", AccessEnds),
        ("takeover-keeps-identifiers", AccessEnds),
        ("takeover-keeps-tokens", AccessEnds),
        ("ban-keeps-sessions", AccessEnds),
        ("new-password-keeps-sessions", AccessEnds),
        ("undone-merge-keeps-sessions", AccessEnds),
        ("old-stamp-makes-a-session", AccessEnds),
        ("reused-token-ends-nothing", AccessEnds),
        ("restricted-account-gets-a-session", BansHold),
        ("token-outlives-ban", BansHold),
        ("ban-weakened-unasked", BansHold),
        ("restriction-shortened", BansHold),
        ("deleted-account-cannot-be-banned", BansHold),
    ];
    for (bug, property) in bugs {
        let first = || (0..10 * GAMES).find_map(|number| play(&history_of(number)).violation);
        let found = holdfast_markers::with_planted(bug, first);
        assert_eq!(
            found.as_ref().map(|found| found.0),
            Some(property),
            "{bug}: {found:?}"
        );
    }
}
