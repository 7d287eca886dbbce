//! What makes a generated account realistic: a name, attributes, a phone number and a password
//! hash.
//!
//! The fields and their values are those of `cargo xtask generate`. They compress as real ones do,
//! and a store must parse, check and encode each of them. A payload of random bytes measures
//! neither effect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use holdfast_types::SplitMix64;
use serde::Serialize;

use crate::names::{COUNTRIES, Country, DOMAINS, INTERESTS, TIERS, to_lowercase_ascii};

/// The fields of a realistic account, apart from its email and user name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Profile {
    /// Given name and family name.
    pub display_name: String,
    /// A language tag, such as `de-DE`.
    pub locale: &'static str,
    /// A time zone, such as `Europe/Berlin`.
    pub time_zone: &'static str,
    /// The value of the label `source`.
    pub source: &'static str,
    /// An attribute with a few possible values.
    pub tier: &'static str,
    /// An attribute that is a number.
    pub birth_year: i64,
    /// An attribute that is true or false.
    pub newsletter: bool,
    /// An attribute that is a list.
    pub interests: [&'static str; 1],
    /// A third unique identifier.
    pub phone: Option<String>,
    /// An invented Argon2 hash. Only imports store it, and reads of the account do not return it.
    #[serde(skip)]
    pub password_hash: String,
}

/// The fictional person who owns a realistic account. Generating a `Person` must be cheap, because
/// each lookup does so to compute the email.
pub(crate) struct Person {
    seed: u32,
    number: u64,
    country: &'static Country,
    given_name: &'static str,
    family_name: &'static str,
    domain: &'static str,
    random: SplitMix64,
}

impl Person {
    /// The owner of account `number` of a seed. `random` must depend only on `seed` and `number`.
    pub(crate) fn new(seed: u32, number: u64, mut random: SplitMix64) -> Self {
        let country = &COUNTRIES[(number % COUNTRIES.len() as u64) as usize];
        Person {
            seed,
            number,
            country,
            given_name: pick_random(&mut random, country.given_names),
            family_name: pick_random(&mut random, country.family_names),
            domain: pick_random(&mut random, &DOMAINS),
            random,
        }
    }

    /// The digits of the account's number in reverse, so that the identifiers of new accounts do
    /// not sort next to each other.
    fn reversed_account_number(&self) -> String {
        self.number.to_string().chars().rev().collect()
    }

    /// The part of the email before the at sign. No other account has it.
    pub(crate) fn email_local_part(&self) -> String {
        let [given, family] = [self.given_name, self.family_name].map(to_lowercase_ascii);
        format!("{given}.{family}{}.{}", self.reversed_account_number(), self.seed)
    }

    pub(crate) fn email(&self) -> String {
        format!("{}@{}", self.email_local_part(), self.domain)
    }

    pub(crate) fn username(&self) -> String {
        format!(
            "{}_{}_{}",
            to_lowercase_ascii(self.given_name),
            self.reversed_account_number(),
            self.seed
        )
    }

    pub(crate) fn profile(mut self) -> Profile {
        let random = &mut self.random;
        // Only the first accounts of seed 1 get a phone number. There are too few valid numbers for
        // all seeds, and for the accounts that runs create.
        let place = self.number / COUNTRIES.len() as u64;
        let has_phone = random.below(10) < 7 && self.seed == 1 && place < self.country.phone_count();
        let [salt, digest] = [2, 4].map(|words| {
            let bytes: Vec<u8> = (0..words).flat_map(|_| random.next_u64().to_le_bytes()).collect();
            STANDARD_NO_PAD.encode(bytes)
        });
        Profile {
            display_name: format!("{} {}", self.given_name, self.family_name),
            locale: self.country.locale,
            time_zone: self.country.time_zone,
            source: "migration",
            tier: pick_random(random, &TIERS),
            birth_year: 1940 + random.below(68).cast_signed(),
            newsletter: random.below(10) < 3,
            interests: [pick_random(random, &INTERESTS)],
            phone: has_phone.then(|| self.country.phone(place)),
            password_hash: format!("$argon2id$v=19$m=19456,t=2,p=1${salt}${digest}"),
        }
    }
}

fn pick_random(random: &mut SplitMix64, items: &[&'static str]) -> &'static str {
    items[random.below(items.len() as u64) as usize]
}
