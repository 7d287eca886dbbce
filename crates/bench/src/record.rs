//! Generated accounts. Each depends only on a seed and its number.
//!
//! So every client, in any process and for any store, can compute the email of account 123,456
//! without asking for it. As with real accounts, ids and identifiers are scattered: accounts with
//! neighbouring numbers are far apart in every index. Payloads are random bytes, because real
//! payloads, such as encrypted data or photos, do not compress either.

use clap::ValueEnum;
use holdfast_types::SplitMix64;
use serde::Deserialize;

use crate::profile::{Person, Profile};

/// What an account has besides its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// An email and a user name of random letters.
    #[default]
    Plain,
    /// A name, attributes, two or three identifiers and, if it is imported, a password hash.
    Realistic,
}

impl Shape {
    /// The usual size of a payload in bytes. In a realistic account, it is one more attribute.
    pub fn payload_bytes(self) -> u32 {
        match self {
            Shape::Plain => 1024,
            Shape::Realistic => 16,
        }
    }
}

/// Generates the accounts that belong to one seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Population {
    /// Accounts of different seeds share no ids or identifiers.
    pub seed: u32,
    /// Size of each payload in bytes.
    pub payload_bytes: usize,
    /// What each account has besides its payload.
    pub shape: Shape,
}

/// A generated account, as it is created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The account's number.
    pub number: u64,
    /// The account's id, `bench-…`.
    pub id: String,
    /// The account's first unique identifier.
    pub email: String,
    /// The account's second unique identifier.
    pub username: String,
    /// The account's payload, which cannot be compressed.
    pub payload: Vec<u8>,
    /// The other fields of a realistic account.
    pub profile: Option<Profile>,
}

/// Salts, so that an account's id, email and user name look unrelated.
const ID_SALT: u64 = 0x2545_f491_4f6c_dd1d;
const EMAIL_SALT: u64 = 0x5851_f42d_4c95_7f2d;
const USERNAME_SALT: u64 = 0x1405_7b7e_f767_814f;

impl Population {
    /// Account `number` as it is created.
    pub fn record(&self, number: u64) -> Record {
        Record {
            number,
            id: self.id(number),
            email: self.email(number),
            username: self.username(number),
            payload: self.payload(number, 1),
            profile: self.person(number).map(Person::profile),
        }
    }

    fn person(&self, number: u64) -> Option<Person> {
        let random = SplitMix64::new(scramble_number(
            number ^ scramble_number(EMAIL_SALT ^ u64::from(self.seed)),
        ));
        (self.shape == Shape::Realistic).then(|| Person::new(self.seed, number, random))
    }

    /// The id of account `number`.
    pub fn id(&self, number: u64) -> String {
        format!("bench-{}-{:016x}", self.seed, scramble_number(number ^ ID_SALT))
    }

    /// The email of account `number`.
    pub fn email(&self, number: u64) -> String {
        match self.person(number) {
            Some(person) => person.email(),
            None => format!(
                "u{:016x}@bench{}.example",
                scramble_number(number ^ EMAIL_SALT),
                self.seed
            ),
        }
    }

    /// The beginning of the email of account `number`. It is long enough that only up to about 16
    /// of `accounts` accounts share it.
    pub fn email_prefix(&self, number: u64, accounts: u64) -> String {
        if let Some(person) = self.person(number) {
            return person.email_local_part();
        }
        // The email starts with a letter and hexadecimal digits. Each digit in the prefix divides
        // the number of matching accounts by 16.
        let digits = accounts.max(1).ilog2() as usize / 4;
        self.email(number)[..=digits].to_owned()
    }

    /// The user name of account `number`.
    pub fn username(&self, number: u64) -> String {
        match self.person(number) {
            Some(person) => person.username(),
            None => format!(
                "bench{}_{:016x}",
                self.seed,
                scramble_number(number ^ USERNAME_SALT)
            ),
        }
    }

    /// A payload for account `number`. Each `edition` gives different bytes. An account is created
    /// with edition 1, and updates choose an edition at random.
    pub fn payload(&self, number: u64, edition: u64) -> Vec<u8> {
        let mut bytes = SplitMix64::new(scramble_number(
            number ^ scramble_number(edition ^ (u64::from(self.seed) << 32)),
        ));
        let mut payload = Vec::with_capacity(self.payload_bytes + 8);
        while payload.len() < self.payload_bytes {
            payload.extend_from_slice(&bytes.next_u64().to_le_bytes());
        }
        payload.truncate(self.payload_bytes);
        payload
    }
}

/// Spreads neighbouring numbers over the whole range. The function is one-to-one, so no two
/// accounts get the same id.
fn scramble_number(number: u64) -> u64 {
    SplitMix64::new(number).next_u64()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const POPULATION: Population = Population {
        seed: 1,
        payload_bytes: 1000,
        shape: Shape::Plain,
    };

    #[test]
    fn an_account_is_the_same_in_every_process_and_release() {
        let record = POPULATION.record(7);
        assert_eq!(record, POPULATION.record(7));
        // Golden values: stores filled by earlier releases must still be usable.
        assert_eq!(record.id, GOLDEN_ID);
        assert_eq!(record.email, GOLDEN_EMAIL);
        assert_eq!(record.username, GOLDEN_USERNAME);
        assert_eq!(record.payload[..8], GOLDEN_PAYLOAD);
        assert_eq!((record.payload.len(), record.number), (1000, 7));
    }

    const GOLDEN_ID: &str = "bench-1-c13a5e122c6c4d0f";
    const GOLDEN_EMAIL: &str = "ufae33298a8399d50@bench1.example";
    const GOLDEN_USERNAME: &str = "bench1_f885d1e977a6a84a";
    const GOLDEN_PAYLOAD: [u8; 8] = [157, 33, 50, 83, 0, 171, 129, 238];

    #[test]
    fn no_two_accounts_share_anything() {
        let mut seen = BTreeSet::new();
        for seed in [1, 2] {
            let people = Population { seed, ..POPULATION };
            for number in (0..2_000).chain(u64::MAX - 100..u64::MAX) {
                let record = people.record(number);
                for name in [record.id, record.email, record.username] {
                    assert!(seen.insert(name.clone()), "{name}");
                }
                assert!(
                    seen.insert(format!("{:?}", record.payload)),
                    "payload of {number}"
                );
            }
        }
        assert_ne!(
            POPULATION.payload(3, 1),
            POPULATION.payload(3, 2),
            "an update changes the payload"
        );
    }

    #[test]
    fn realistic_accounts_share_no_identifier_and_no_hash() {
        let (mut seen, mut phones) = (BTreeSet::new(), 0);
        for seed in [1, 11] {
            let shape = Shape::Realistic;
            let people = Population {
                seed,
                shape,
                ..POPULATION
            };
            for number in (0..1_000).chain(u64::MAX - 100..u64::MAX) {
                let record = people.record(number);
                assert_eq!(record.email, people.email(number));
                assert!(record.email.starts_with(&people.email_prefix(number, 1_000)));
                let profile = record.profile.unwrap();
                let phone = profile.phone.map(|phone| phone.replace([' ', '-'], ""));
                phones += u32::from(phone.is_some());
                for name in [record.email, record.username, profile.password_hash]
                    .into_iter()
                    .chain(phone)
                {
                    assert!(seen.insert(name.clone()), "{name}");
                }
            }
        }
        assert!((650..750).contains(&phones), "{phones}");
    }

    #[test]
    fn a_few_accounts_share_the_beginning_of_an_email() {
        for accounts in [1, 15, 16, 1_000, 20_000] {
            let prefix = POPULATION.email_prefix(0, accounts);
            let sharing = (0..accounts).filter(|number| POPULATION.email(*number).starts_with(&prefix));
            assert!((1..50).contains(&sharing.count()), "{accounts}: {prefix}");
        }
        assert_eq!(POPULATION.email_prefix(7, 1_000_000), GOLDEN_EMAIL[..5]);
    }

    #[test]
    fn payloads_have_the_requested_size_and_do_not_compress() {
        for payload_bytes in [0, 1, 7, 8, 9, 1024, 100_000] {
            let people = Population {
                payload_bytes,
                ..POPULATION
            };
            assert_eq!(people.payload(1, 1).len(), payload_bytes);
        }
        // All byte values occur about equally often, so entropy coding gains nothing.
        let mut counts = [0_u32; 256];
        for byte in (Population {
            payload_bytes: 256_000,
            ..POPULATION
        })
        .payload(1, 1)
        {
            counts[usize::from(byte)] += 1;
        }
        assert!(
            counts.iter().all(|count| (800..1_200).contains(count)),
            "{counts:?}"
        );
    }
}
