//! `cargo xtask generate N`: generates accounts for an import, one JSON object per line.
//!
//! The same seed gives the same bytes. As in a real migration, about 3 % of the lines contain
//! errors. Some have an email, phone number or user name of an earlier line in a different
//! spelling. Others have an email without an at sign, a phone number with too few digits, or a user
//! name that looks like an email. `--clean` leaves out the errors. The number of errors of each
//! kind goes to standard error, to compare with the result of the import.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command, arg, value_parser};

use crate::Failure;
use crate::names::{COUNTRIES, Country, DOMAINS, INTERESTS, TIERS, to_lowercase_ascii};
use crate::random::Random;

/// The seed that is used unless another one is given.
pub(crate) const SEED: u64 = 1;

pub(crate) fn command() -> Command {
    Command::new("generate")
        .about("Generate accounts as JSON Lines, some of them with deliberate errors")
        .arg(arg!(<COUNT> "The number of accounts").value_parser(value_parser!(u64)))
        .arg(arg!(--seed <N> "Another seed gives other accounts").value_parser(value_parser!(u64)))
        .arg(arg!(--out <FILE> "Write to this file").value_parser(value_parser!(PathBuf)))
        .arg(arg!(--clean "Leave out the errors"))
}

pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    write(
        *given.get_one("COUNT").expect("clap requires it"),
        *given.get_one("seed").unwrap_or(&SEED),
        given.get_flag("clean"),
        given.get_one("out").map(PathBuf::as_path),
    )
}

/// Writes `count` accounts to the file `out`, or to standard output.
pub(crate) fn write(count: u64, seed: u64, clean: bool, out: Option<&Path>) -> Result<(), Failure> {
    let problem = |why: std::io::Error| format!("cannot write: {why}");
    let mut sink: Box<dyn Write> = match out {
        Some(path) => {
            Box::new(File::create(path).map_err(|why| format!("cannot create {}: {why}", path.display()))?)
        }
        None => Box::new(std::io::stdout().lock()),
    };
    let mut sink = BufWriter::with_capacity(1 << 20, &mut sink);
    let mut generator = Generator::new(seed, clean);
    for _ in 0..count {
        writeln!(sink, "{}", generator.next_line()).map_err(problem)?;
    }
    sink.flush().map_err(problem)?;
    let (taken, malformed) = (generator.taken, generator.malformed);
    eprintln!(
        "{count} accounts: {taken} with an identifier of an earlier line, {malformed} malformed, seed {seed}"
    );
    Ok(())
}

struct Person {
    display_name: String,
    country: &'static Country,
    email: String,
    phone: Option<String>,
    username: Option<String>,
}

/// The deliberate errors in a line.
enum Twist {
    EmailTaken,
    PhoneTaken,
    UsernameTaken,
    EmailMalformed,
    PhoneMalformed,
    UsernameLikeEmail,
}

/// Generates lines, and remembers some people, so that later lines can use their identifiers again.
struct Generator {
    random: Random,
    clean: bool,
    index: u64,
    earlier: Vec<Person>,
    /// Number of lines with an identifier of an earlier line.
    taken: u64,
    /// Number of lines with an invalid identifier.
    malformed: u64,
}

impl Generator {
    /// Maximum number of people to remember. This gives enough variety, and limits the memory for
    /// ten million lines.
    const EARLIER_MAX: usize = 1000;

    fn new(seed: u64, clean: bool) -> Self {
        Self {
            random: Random::new(seed),
            clean,
            index: 0,
            earlier: Vec::new(),
            taken: 0,
            malformed: 0,
        }
    }

    fn next_line(&mut self) -> String {
        let person = self.person();
        let twist = self.twist();
        let line = self.line(&person, twist);
        // Remembers only people without errors, so that an import accepts the earlier line.
        if !self.clean && line.1 && self.random.chance(200) {
            if self.earlier.len() < Self::EARLIER_MAX {
                self.earlier.push(person);
            } else {
                let at = self.random.below(Self::EARLIER_MAX);
                self.earlier[at] = person;
            }
        }
        self.index += 1;
        line.0
    }

    fn person(&mut self) -> Person {
        let country = &COUNTRIES[self.random.below(COUNTRIES.len())];
        let given = self.random.pick(country.given_names);
        let family = self.random.pick(country.family_names);
        let handle = format!("{}.{}", to_lowercase_ascii(given), to_lowercase_ascii(family));
        let number = self.index + 1;
        let email = format!("{handle}{number}@{}", self.random.pick(&DOMAINS));
        let phone = self.random.chance(700).then(|| country.phone(self.index));
        let username = self
            .random
            .chance(400)
            .then(|| format!("{}_{number}", to_lowercase_ascii(given)));
        Person {
            display_name: format!("{given} {family}"),
            country,
            email,
            phone,
            username,
        }
    }

    fn twist(&mut self) -> Option<Twist> {
        if self.clean || self.earlier.is_empty() || !self.random.chance(30) {
            return None;
        }
        Some(match self.random.below(10) {
            0..=3 => Twist::EmailTaken,
            4..=5 => Twist::PhoneTaken,
            6 => Twist::UsernameTaken,
            7 => Twist::EmailMalformed,
            8 => Twist::PhoneMalformed,
            _ => Twist::UsernameLikeEmail,
        })
    }

    /// The line, and whether it has no errors.
    fn line(&mut self, person: &Person, twist: Option<Twist>) -> (String, bool) {
        let mut email = person.email.clone();
        let mut phone = person.phone.clone();
        let mut username = person.username.clone();
        let at = self.random.below(self.earlier.len().max(1));
        let earlier = self.earlier.get(at);
        let (mut taken, mut malformed) = (false, false);
        match (twist, earlier) {
            (Some(Twist::EmailTaken), Some(earlier)) => {
                // With the realm's default settings, the whole email is case-insensitive.
                email = earlier.email.to_uppercase();
                taken = true;
            }
            (
                Some(Twist::PhoneTaken),
                Some(Person {
                    phone: Some(other), ..
                }),
            ) => {
                phone = Some(spaced(other));
                taken = true;
            }
            (
                Some(Twist::UsernameTaken),
                Some(Person {
                    username: Some(other),
                    ..
                }),
            ) => {
                username = Some(other.to_uppercase());
                taken = true;
            }
            (Some(Twist::EmailMalformed), _) => {
                email = email.replace('@', " at ");
                malformed = true;
            }
            (Some(Twist::PhoneMalformed), _) => {
                phone = Some(format!("+{}12", person.country.calling_code));
                malformed = true;
            }
            (Some(Twist::UsernameLikeEmail), _) => {
                username = Some(format!("other-{}", person.email));
                malformed = true;
            }
            _ => {}
        }
        self.taken += u64::from(taken);
        self.malformed += u64::from(malformed);
        (
            self.render(person, &email, phone.as_deref(), username.as_deref()),
            !taken && !malformed,
        )
    }

    fn render(
        &mut self,
        person: &Person,
        email: &str,
        phone: Option<&str>,
        username: Option<&str>,
    ) -> String {
        let mut identifiers = vec![identifier("email", email, true)];
        identifiers.extend(phone.map(|value| identifier("phone", value, true)));
        identifiers.extend(username.map(|value| identifier("username", value, true)));
        format!(
            "{{\"display_name\":{},\"locale\":\"{}\",\"time_zone\":\"{}\",\"labels\":{{\"source\":\"migration\"}},\
             \"attributes\":{{\"tier\":\"{}\",\"birth_year\":{},\"newsletter\":{},\"interests\":[\"{}\"]}},\
             \"identifiers\":[{}]}}",
            json_string(&person.display_name),
            person.country.locale,
            person.country.time_zone,
            self.random.pick(&TIERS),
            1940 + self.random.below(68),
            self.random.chance(300),
            self.random.pick(&INTERESTS),
            identifiers.join(",")
        )
    }
}

fn identifier(kind: &str, value: &str, primary: bool) -> String {
    format!(
        "{{\"kind\":\"{kind}\",\"value\":{},\"primary\":{primary},\"login_enabled\":true}}",
        json_string(value)
    )
}

/// The same phone number in a different spelling: `+49 1512-345` becomes `+49 15 12 34 5`.
fn spaced(phone: &str) -> String {
    let digits: Vec<char> = phone.chars().filter(char::is_ascii_digit).collect();
    let groups: Vec<String> = digits.chunks(2).map(|pair| pair.iter().collect()).collect();
    format!("+{}", groups.join(" "))
}

fn json_string(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => {
                quoted.push('\\');
                quoted.push(c);
            }
            c if c.is_control() => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{Generator, spaced};

    fn lines(seed: u64, clean: bool, count: usize) -> Vec<String> {
        let mut generator = Generator::new(seed, clean);
        (0..count).map(|_| generator.next_line()).collect()
    }

    #[test]
    fn the_same_seed_gives_the_same_lines() {
        assert_eq!(lines(7, false, 500), lines(7, false, 500));
        assert_ne!(lines(7, false, 500), lines(8, false, 500));
    }

    #[test]
    fn clean_accounts_share_no_identifier() {
        let mut values = HashSet::new();
        for line in lines(3, true, 20_000) {
            for part in line.split("\"value\":\"").skip(1) {
                let value = part.split('"').next().unwrap();
                let plain: String = value
                    .to_lowercase()
                    .chars()
                    .filter(|c| !" -".contains(*c))
                    .collect();
                assert!(values.insert(plain), "{value} appears twice");
            }
        }
    }

    #[test]
    fn about_three_percent_of_lines_have_deliberate_errors() {
        let mut generator = Generator::new(1, false);
        for _ in 0..100_000 {
            generator.next_line();
        }
        assert!((1000..3000).contains(&generator.taken), "{}", generator.taken);
        assert!(
            (500..1500).contains(&generator.malformed),
            "{}",
            generator.malformed
        );
    }

    #[test]
    fn a_different_spelling_keeps_the_digits() {
        assert_eq!(spaced("+49-1512-3456789"), "+49 15 12 34 56 78 9");
    }
}
