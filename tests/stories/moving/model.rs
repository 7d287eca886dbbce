//! Seeded walks through the phases of a move, with kills, failovers and forced returns.
//!
//! A model says which side takes the writes, and what each user's name and ban must be there. The
//! real SQL and commands are checked against it after every step. A seed fixes the steps.

use std::collections::BTreeMap;

use holdfast_tests::servers::Server;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::site::{Running, Site};
use super::unread::marking_shop;

const STEPS: usize = 30;
/// The first user is for finding out which side takes writes.
const USERS: std::ops::RangeInclusive<u32> = 2..=5;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    /// Renames a user on the side that takes the writes, and bans it or lifts its ban.
    Write(u32, bool),
    /// The source bans a user, and marks the row as deleted.
    Mark(u32),
    /// After the switch, a person clears the mark, undeletes the account and settles it.
    Revive(u32, &'static str),
    /// `switch` or `back`.
    Turn,
    Force,
    Restart,
    /// A standby stops following.
    Lag,
    FailOver,
}

#[derive(Debug, Clone, PartialEq)]
struct Person {
    name: String,
    is_banned: bool,
    is_marked: bool,
}

/// What a standby has.
struct Behind {
    server: Server,
    people: BTreeMap<u32, Person>,
    turns: u32,
}

struct Walk {
    site: Site,
    run: Option<Running>,
    people: BTreeMap<u32, Person>,
    /// How often the writes have changed sides.
    turns: u32,
    standby: Option<Behind>,
}

impl Walk {
    fn is_switched(&self) -> bool {
        self.turns % 2 == 1
    }

    fn is_possible(&self, step: Step) -> bool {
        match step {
            Step::Write(id, _) => !self.people[&id].is_marked,
            Step::Mark(id) => !self.is_switched() && !self.people[&id].is_marked,
            Step::Revive(id, _) => self.is_switched() && self.people[&id].is_marked,
            Step::Force => self.is_switched(),
            Step::Lag => self.standby.is_none(),
            // The manual has steps by hand for a standby that has missed a return. A ban that only
            // a marked row had is lost with the source's last commits.
            Step::FailOver => self.standby.as_ref().is_some_and(|behind| {
                let has_marks = self
                    .people
                    .iter()
                    .all(|(id, one)| !one.is_marked || behind.people[id] == *one);
                behind.turns == self.turns
                    || (behind.turns + 1 == self.turns && self.is_switched() && has_marks)
            }),
            Step::Turn | Step::Restart => true,
        }
    }

    async fn take(&mut self, step: Step, number: usize) {
        match step {
            Step::Write(id, is_banned) => self.write(id, format!("N{number}"), is_banned).await,
            Step::Mark(id) => {
                (self.site).sql(&format!(
                    "UPDATE users SET plan = 'gone', banned = true WHERE id = {id}"
                ));
                let person = self.people.get_mut(&id).unwrap();
                (person.is_banned, person.is_marked) = (true, true);
            }
            Step::Revive(id, side) => self.revive(id, side).await,
            Step::Turn | Step::Force => {
                // A forced return loses what is not put back yet, so the manual verifies first.
                self.site.expect("verify", 0, "").await;
                let words = match step {
                    Step::Force => "back --force",
                    _ if self.is_switched() => "back",
                    _ => "switch",
                };
                self.site.expect(words, 0, "").await;
                self.turns += 1;
            }
            Step::Restart => {
                self.run = None;
                self.run = Some(self.site.spawn("run"));
            }
            Step::Lag => {
                let mut server = self.site.postgres.standby();
                server.stop();
                let (people, turns) = (self.people.clone(), self.turns);
                self.standby = Some(Behind {
                    server,
                    people,
                    turns,
                });
            }
            Step::FailOver => self.fail_over().await,
        }
        if self
            .standby
            .as_ref()
            .is_some_and(|behind| behind.turns + 1 < self.turns)
        {
            self.standby = None;
        }
    }

    async fn write(&mut self, id: u32, name: String, is_banned: bool) {
        if self.is_switched() {
            let ban = if is_banned {
                "--restriction banned"
            } else {
                "--clear-restrictions"
            };
            let words = format!("account update {id} --display-name {name} {ban}");
            self.site.holdfast(&words, 0, "").await;
        } else {
            (self.site).sql(&format!(
                "UPDATE users SET name = '{name}', banned = {is_banned} WHERE id = {id}"
            ));
        }
        let person = self.people.get_mut(&id).unwrap();
        (person.name, person.is_banned) = (name, is_banned);
    }

    async fn revive(&mut self, id: u32, side: &str) {
        let site = &self.site;
        site.sql(&format!(
            "SET SESSION AUTHORIZATION mover; SET holdfast_move.putting_back = on;
             UPDATE users SET plan = 'free' WHERE id = {id}"
        ));
        let row = format!("SELECT users FROM users WHERE id = {id}");
        let (before, person) = (site.sql(&row), self.people.get_mut(&id).unwrap());
        site.holdfast(&format!("account undelete {id}"), 0, "").await;
        let update = format!(
            "account update {id} --display-name {} --clear-restrictions",
            person.name
        );
        site.holdfast(&update, 0, "").await;
        site.expect("verify --repair", 7, "never got this row").await;
        assert_eq!(site.sql(&row), before);
        let address = format!("account identifiers {id} --add email=user{id}@example.org");
        site.holdfast(&address, 0, "").await;
        if side == "account" {
            site.write("hash", &holdfast_accounts::testing::fake_password_hash("new"));
            let password = format!("credential add {id} --kind password-hash --from hash");
            site.holdfast(&password, 0, "").await;
        }
        site.expect(&format!("settle {id} --keep {side}"), 0, "").await;
        person.is_marked = false;
        // A standby that has missed this would protect the row again.
        self.standby = None;
    }

    async fn fail_over(&mut self) {
        let behind = self.standby.take().unwrap();
        self.site.postgres.fail_over(behind.server).await;
        if self.is_switched() {
            assert!(!self.site.source_takes_writes());
            self.site
                .until("SELECT phase = 'switched' FROM holdfast_move.state")
                .await;
        } else {
            // The source has lost its own last commits.
            self.people = behind.people;
            (self.site).until("SELECT admitted = left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM holdfast_move.timeline").await;
        }
        self.site.expect("verify --repair", 0, "").await;
    }

    /// One side takes the writes, and has all of them. A marked row has its ban in any phase.
    async fn check(&self) {
        let site = &self.site;
        let takes_writes = (site.source_takes_writes(), site.holdfast_takes_writes().await);
        assert_eq!(takes_writes, (!self.is_switched(), self.is_switched()));
        for (id, person) in &self.people {
            let found = if self.is_switched() && !person.is_marked {
                let text = site
                    .holdfast(&format!("account get {id} --output json"), 0, "")
                    .await;
                let account = text.parse::<serde_json::Value>().unwrap()["account"].take();
                Person {
                    name: account["display_name"].as_str().unwrap().to_owned(),
                    is_banned: account["state"] == "SUSPENDED",
                    is_marked: false,
                }
            } else {
                let column = |sql: &str| site.sql(&format!("SELECT {sql} FROM users WHERE id = {id}"));
                Person {
                    name: column("name"),
                    is_banned: column("banned") == "t",
                    is_marked: column("plan") == "gone",
                }
            };
            assert_eq!(found, *person, "user {id}");
        }
    }
}

async fn walk(seed: u64) {
    let Some(site) = marking_shop("a_walk_through_the_phases").await else {
        return;
    };
    site.sql("UPDATE users SET name = 'First'");
    let person = Person {
        name: "First".into(),
        is_banned: false,
        is_marked: false,
    };
    let mut walk = Walk {
        run: Some(site.spawn("run")),
        site,
        people: USERS.map(|id| (id, person.clone())).collect(),
        turns: 0,
        standby: None,
    };
    walk.site.expect("verify", 0, "").await;
    let (mut dice, mut number) = (StdRng::seed_from_u64(seed), 0);
    while number < STEPS {
        let (id, coin) = (dice.random_range(USERS), dice.random::<bool>());
        let step = match dice.random_range(0..16) {
            0..=3 => Step::Write(id, coin),
            4 => Step::Mark(id),
            5..=7 => Step::Revive(id, if coin { "row" } else { "account" }),
            8..=10 => Step::Turn,
            11 => Step::Force,
            12 => Step::Restart,
            13 => Step::Lag,
            _ => Step::FailOver,
        };
        if walk.is_possible(step) {
            number += 1;
            eprintln!("seed {seed}, step {number}: {step:?}");
            Box::pin(walk.take(step, number)).await;
            walk.check().await;
        }
    }
    walk.site.expect("verify", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_walk_through_the_phases_agrees_with_the_model() {
    let more = std::env::var("HOLDFAST_MOVE_SEED").map(|seed| seed.parse().unwrap());
    for seed in more.map_or(vec![1, 2, 3], |seed| vec![seed]) {
        Box::pin(walk(seed)).await;
    }
}
