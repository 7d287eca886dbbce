//! Accounts that are as unusual as the API allows, generated from a seed: many scripts, all kinds
//! of numbers, and all years.

use std::collections::BTreeMap;

use holdfast_client::v1;
use holdfast_types::SplitMix64;
use v1::attribute::Value;

/// Random choices that depend only on a seed.
pub(super) struct Dice(SplitMix64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    fn one_of<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize].clone()
    }

    /// Letters of one script, sometimes with an unusual ending.
    fn text(&mut self) -> String {
        let (first, last) = self.one_of(&SCRIPTS);
        let letters = (0..1 + self.below(12)).map(|_| first + self.below(u64::from(last - first) + 1) as u32);
        let mut text: String = letters.filter_map(char::from_u32).collect();
        if self.below(4) == 0 {
            text.push_str(self.one_of(&[
                "👩‍👩‍👧‍👦",
                "🏴󠁧󠁢󠁳󠁣󠁴󠁿",
                "é",
                "e\u{301}",
                " ",
                "\"",
                "\\",
                "</script>",
                "\u{2028}",
                "ß",
                "=1+1",
            ]));
        }
        text
    }

    fn double(&mut self) -> f64 {
        match self.below(3) {
            0 => self.one_of(&[
                0.0,
                -0.0,
                3.0,
                -1e21,
                1e20,
                5e-324,
                f64::MIN_POSITIVE,
                f64::MAX,
                f64::MIN,
                0.1 + 0.2,
                97.03530008941863,
                9_007_199_254_740_993.0,
            ]),
            1 => (self.0.next_u64() as f64 / u64::MAX as f64) * 360.0 - 180.0,
            _ => Some(f64::from_bits(self.0.next_u64()))
                .filter(|number| number.is_finite())
                .unwrap_or(0.5),
        }
    }

    fn whole(&mut self) -> i64 {
        match self.below(2) {
            0 => self.one_of(&[i64::MIN, i64::MAX, 0, -1, (1 << 53) + 1, -(1 << 53) - 1]),
            _ => self.0.next_u64() as i64,
        }
    }

    /// An instant in the years 1 to 9999.
    fn instant(&mut self) -> prost_types::Timestamp {
        const FIRST: i64 = -62_135_596_800;
        const LAST: i64 = 253_402_300_799;
        let between = FIRST + self.below((LAST - FIRST) as u64) as i64;
        prost_types::Timestamp {
            seconds: self.one_of(&[FIRST, LAST, -1, 0, between, between, between]),
            nanos: self.one_of(&[0, 1, 999_999_999, 5_000_000]),
        }
    }

    fn attribute(&mut self) -> v1::Attribute {
        let value = match self.below(7) {
            0 => Value::StringValue(
                self.one_of(&["", "null", "\0\u{1}\n\t", "1e5", "2026-01-31"])
                    .to_owned()
                    + &self.text(),
            ),
            1 => Value::Int64Value(self.whole()),
            2 | 3 => Value::DoubleValue(self.double()),
            4 => Value::TimestampValue(self.instant()),
            5 => Value::BytesValue(
                (0..self.below(20))
                    .map(|_| self.0.next_u64() as u8)
                    .collect::<Vec<u8>>()
                    .into(),
            ),
            _ => Value::StringListValue(v1::StringList {
                values: (0..self.below(4)).map(|_| self.text()).collect(),
            }),
        };
        v1::Attribute {
            value: Some(value),
            source: self.one_of(&["", "", "crm", "Büro 3"]).to_owned(),
            update_time: None,
        }
    }

    /// A random account. `number` makes its identifiers unique.
    pub(super) fn account(&mut self, number: u64) -> v1::Account {
        let identifier = |kind: v1::IdentifierKind, value: String| v1::Identifier {
            kind: kind.into(),
            value,
            ..v1::Identifier::default()
        };
        let mut identifiers = vec![identifier(
            v1::IdentifierKind::Email,
            format!(
                "{}{number}@{}",
                self.one_of(&["Ann.", "ben+", "zoë"]),
                self.one_of(&["Example.ORG", "bücher.example"])
            ),
        )];
        if self.below(2) == 0 {
            identifiers.push(identifier(
                v1::IdentifierKind::Phone,
                format!("+49 1512 {:07}", number),
            ));
        }
        if self.below(2) == 0 {
            let name = self.one_of(&["νίκος", "иван", "Ann", "田中", "नमन"]);
            identifiers.push(identifier(
                v1::IdentifierKind::Username,
                format!("{name}{number}"),
            ));
        }
        if self.below(2) == 0 {
            identifiers.push(v1::Identifier {
                issuer: "https://accounts.example/saml2?idpid=C01=4711".to_owned(),
                login_enabled: Some(self.below(2) == 0),
                verification: Some(v1::Verification {
                    state: v1::VerificationState::Verified.into(),
                    method: "import".to_owned(),
                    verify_time: Some(prost_types::Timestamp {
                        seconds: 1_500_000_000 + number as i64,
                        nanos: 123_000_000,
                    }),
                }),
                ..identifier(v1::IdentifierKind::External, format!("{}={number}", self.text()))
            });
        }
        let attributes: BTreeMap<_, _> = (0..self.below(8))
            .map(|at| (format!("a{at}.b_c"), self.attribute()))
            .collect();
        v1::Account {
            display_name: self.text(),
            locale: self.one_of(&["", "de-CH", "zh-Hant-TW", "sr-Latn"]).to_owned(),
            time_zone: self
                .one_of(&["", "Europe/Zurich", "America/Argentina/Buenos_Aires"])
                .to_owned(),
            identifiers,
            attributes,
            labels: (0..self.below(3))
                .map(|at| (format!("l-{at}"), format!("0{at}_x")))
                .collect(),
            restrictions: (0..self.below(2))
                .map(|_| v1::Restriction {
                    code: "fraud".to_owned(),
                    ..v1::Restriction::default()
                })
                .collect(),
            ..v1::Account::default()
        }
    }
}

/// Letters of many scripts. Each pair is the first and the last code point of a range without gaps.
const SCRIPTS: [(u32, u32); 40] = [
    (0x61, 0x7a),       // Latin
    (0xc0, 0xd6),       // Latin with accents
    (0x3b1, 0x3c9),     // Greek
    (0x430, 0x44f),     // Cyrillic
    (0x561, 0x586),     // Armenian
    (0x5d0, 0x5ea),     // Hebrew
    (0x628, 0x63a),     // Arabic
    (0x712, 0x72f),     // Syriac
    (0x780, 0x7a5),     // Thaana
    (0x7ca, 0x7ea),     // N'Ko
    (0x905, 0x939),     // Devanagari
    (0x995, 0x9a8),     // Bengali
    (0xa15, 0xa28),     // Gurmukhi
    (0xa95, 0xaa8),     // Gujarati
    (0xb15, 0xb28),     // Oriya
    (0xb85, 0xb8a),     // Tamil
    (0xc15, 0xc28),     // Telugu
    (0xc95, 0xca8),     // Kannada
    (0xd15, 0xd28),     // Malayalam
    (0xd9a, 0xdb1),     // Sinhala
    (0xe01, 0xe30),     // Thai
    (0xe94, 0xe97),     // Lao
    (0xf40, 0xf47),     // Tibetan
    (0x1000, 0x1021),   // Myanmar
    (0x10d0, 0x10f0),   // Georgian
    (0x1200, 0x1248),   // Ethiopic
    (0x13a0, 0x13ef),   // Cherokee
    (0x1401, 0x1460),   // Canadian syllabics
    (0x1780, 0x17b3),   // Khmer
    (0x1820, 0x1842),   // Mongolian
    (0x3041, 0x3096),   // Hiragana
    (0x30a1, 0x30fa),   // Katakana
    (0x3105, 0x312d),   // Bopomofo
    (0x4e00, 0x9fa5),   // Han
    (0xa000, 0xa48c),   // Yi
    (0xac00, 0xd7a3),   // Hangul
    (0x10330, 0x10340), // Gothic
    (0x1e900, 0x1e943), // Adlam
    (0x1f600, 0x1f64f), // Emoji
    (0x20000, 0x2a6d6), // Han, rare
];
