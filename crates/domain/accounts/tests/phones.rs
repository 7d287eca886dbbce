//! Phone numbers of every region, as people type them at home and abroad.

use std::collections::BTreeSet;

use holdfast_accounts::canonicalize;
use holdfast_types::{IdentifierKind, RealmConfig};
use proptest::prelude::*;
use proptest::sample::select;

/// `phones/generate.py` describes the source of the numbers.
const NUMBERS: &str = include_str!("phones/numbers.tsv");

/// One number in several spellings.
#[derive(Debug, Clone, Copy)]
struct SampleNumber {
    region: &'static str,
    at_home: &'static str,
    abroad: &'static str,
    from_abroad: &'static str,
    e164: &'static str,
}

fn numbers() -> Vec<SampleNumber> {
    let rows = NUMBERS.lines().filter(|line| !line.starts_with('#'));
    rows.map(|line| {
        let [region, at_home, abroad, from_abroad, e164] =
            line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        SampleNumber {
            region,
            at_home,
            abroad,
            from_abroad,
            e164,
        }
    })
    .collect()
}

fn canonical_phone(value: &str, region: &str) -> Result<String, String> {
    let config = RealmConfig {
        default_phone_region: region.into(),
        ..RealmConfig::default()
    };
    canonicalize(IdentifierKind::Phone, value, "", &config).map(|canonical| canonical.text)
}

#[test]
fn a_number_typed_at_home_abroad_and_with_its_country_code_is_one() {
    let numbers = numbers();
    let mut wrong = Vec::new();
    for number in &numbers {
        for (typed, region) in [
            (number.at_home, number.region),
            (number.from_abroad, number.abroad),
            (number.e164, number.region),
            (number.e164, number.abroad),
            (number.e164, ""),
        ] {
            let found = canonical_phone(typed, region);
            if found.as_deref() != Ok(number.e164) {
                wrong.push(format!("{typed} in {region}: {found:?}, not {}", number.e164));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of them:\n{}", wrong.len(), wrong.join("\n"));
    let regions: BTreeSet<&str> = numbers.iter().map(|number| number.region).collect();
    assert!(regions.len() > 240, "{}", regions.len());
}

/// The rules of release 0.1.0 rejected each of these numbers, or misread it as another person's
/// number.
#[test]
fn numbers_that_were_once_taken_for_others() {
    for (region, typed, e164) in [
        ("US", "011 49 1512 3456789", "+4915123456789"),
        ("US", "011 86 139 1234 5678", "+8613912345678"),
        ("US", "011 55 11 98765 4321", "+5511987654321"),
        ("US", "011 82 10 2345 6789", "+821023456789"),
        ("US", "011 33 1 23 45 67 89", "+33123456789"),
        ("CH", "0039 02 3661 8300", "+390236618300"),
        ("CH", "00225 07 12 34 56 78", "+2250712345678"),
        ("IN", "91234 56789", "+919123456789"),
        ("IN", "9116197079", "+919116197079"),
        ("IT", "392 123 4567", "+393921234567"),
        ("NO", "47 12 34 56", "+4747123456"),
        ("DK", "45 12 34 56", "+4545123456"),
        ("SG", "6512 3456", "+6565123456"),
        ("BR", "(55) 98765-4321", "+5555987654321"),
        ("PL", "48 123 45 67", "+48481234567"),
        ("", "+7 800 555 35 35", "+78005553535"),
        ("", "+375 800 123 45 67", "+3758001234567"),
        // A range that is not in any table yet.
        ("", "+44 (0)7612 652064", "+447612652064"),
        ("", "+44 7612 652064", "+447612652064"),
        ("GB", "07612 652064", "+447612652064"),
    ] {
        assert_eq!(
            canonical_phone(typed, region).as_deref(),
            Ok(e164),
            "{typed} in {region:?}"
        );
    }
}

/// Spellings produced by contact lists, chats and keyboards.
#[test]
fn only_what_a_person_sees_counts() {
    for typed in [
        "\u{202d}+49 30 23125 018\u{202c}",
        "\u{2066}+49 30 23125 018\u{2069}",
        "\u{feff}+49\t30\u{2009}23125\u{200b}018\n",
        "＋４９　３０−２３１２５−０１８",
        "+49 (30) 23125–018",
        "+49.30.23125.018",
        "+49·30·23125·018",
        "(+49) 30/23125 018",
        // Beside Arabic or Hebrew text, a `+` after the number is displayed before it.
        "49 30 23125 018+",
        "\u{200f}٤٩٣٠٢٣١٢٥٠١٨+",
        "+৪৯৩০২৩১২৫০১৮",
        "+๔๙๓๐๒๓๑๒๕๐๑๘",
        "+၄၉၃၀၂၃၁၂၅၀၁၈",
    ] {
        assert_eq!(
            canonical_phone(typed, "").as_deref(),
            Ok("+493023125018"),
            "{typed:?}"
        );
    }
    for refused in [
        "\u{202e}+49 30 23125 018",
        "+49 30 23125 018 ext. 5",
        "+49 30 23125 018~5",
        "+49 30 23125 018,5",
        "+49 30 23125 018 / +49 30 23125 019",
        "tel:+493023125018",
        "+1-800-FLOWERS",
    ] {
        assert!(canonical_phone(refused, "DE").is_err(), "{refused:?}");
    }
    for (short, region) in [("112", "DE"), ("911", "US"), ("999", "GB"), ("100", "IN")] {
        assert!(canonical_phone(short, region).is_err(), "{short} in {region}");
    }
}

/// Numbers of voice mailboxes are longer than others in these countries, so the length alone does
/// not show the mistake.
#[test]
fn surplus_digits_do_not_make_another_number() {
    for (region, typed) in [
        // Two numbers that differ in their last digits.
        ("CH", "044 668 18 08/09"),
        ("", "+41 44 668 18 08/09"),
        ("CZ", "601 123 456/57"),
        ("SE", "070-123 45 67/68"),
        // A spreadsheet made a decimal number of it.
        ("CH", "41446681842.0"),
        // A trunk prefix that is no longer used.
        ("CZ", "0601 123 456"),
    ] {
        assert!(canonical_phone(typed, region).is_err(), "{typed} in {region:?}");
    }
    for (region, typed, e164) in [
        ("CH", "044 668 18 08", "+41446681808"),
        ("CH", "0860 44 668 18 08", "+41860446681808"),
        ("CZ", "601 123 456", "+420601123456"),
    ] {
        assert_eq!(
            canonical_phone(typed, region).as_deref(),
            Ok(e164),
            "{typed} in {region}"
        );
    }
}

/// Digits of scripts that have their own digits on keyboards.
const ZEROS: [char; 8] = ['0', '٠', '۰', '०', '০', '๐', '၀', '０'];

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn signs_and_scripts_make_no_difference(
        number in select(numbers()),
        zero in select(&ZEROS[..]),
        between in proptest::collection::vec(select(vec!["", "", " ", "-", ".", "\u{a0}", "\u{2011}", "\u{200e}"]), 20),
    ) {
        let typed: String = number
            .e164
            .chars()
            .zip(&between)
            .map(|(c, sign)| {
                let digit = c.to_digit(10).and_then(|digit| char::from_u32(zero as u32 + digit));
                format!("{}{sign}", digit.unwrap_or(c))
            })
            .collect();
        prop_assert_eq!(canonical_phone(&typed, number.region), Ok(number.e164.to_owned()), "{}", typed);
    }

    /// A number in a range that is missing in the table still has only one canonical form.
    #[test]
    fn every_number_is_its_own_canonical_form(
        region in select(numbers().iter().map(|number| number.region).collect::<Vec<_>>()),
        typed in "[+]?[0-9]{4,17}",
    ) {
        if let Ok(text) = canonical_phone(&typed, region) {
            prop_assert_eq!(canonical_phone(&text, ""), Ok(text.clone()));
            prop_assert_eq!(canonical_phone(&text, region), Ok(text));
        }
    }
}
