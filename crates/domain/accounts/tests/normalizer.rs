//! Tables of identifiers from several countries and scripts, with their canonical forms or the
//! reason for rejecting them.

use holdfast_accounts::limits::IDENTIFIER_BYTES_MAX;
use holdfast_accounts::{canonicalize, normalize::NORMALIZER_VERSION};
use holdfast_types::{IdentifierKind, RealmConfig};
use proptest::prelude::*;
use unicode_normalization::UnicodeNormalization;

use IdentifierKind::{Email, External, Phone, Username};

fn config() -> RealmConfig {
    RealmConfig {
        default_phone_region: "CH".into(),
        ..RealmConfig::default()
    }
}

fn assert_canonical(kind: IdentifierKind, table: &[(&str, &str)]) {
    for (value, expected) in table {
        match canonicalize(kind, value, "", &config()) {
            Ok(canonical) => {
                assert_eq!(canonical.text, *expected, "{value:?}");
                assert_eq!(canonical.normalizer, NORMALIZER_VERSION);
                let again = canonicalize(kind, expected, "", &config()).unwrap();
                assert_eq!(again, canonical, "{value:?} twice");
            }
            Err(reason) => panic!("{value:?} was refused: {reason}"),
        }
    }
}

fn assert_refused(kind: IdentifierKind, table: &[&str]) {
    for value in table {
        let result = canonicalize(kind, value, "", &config());
        let reason = result.map(|canonical| canonical.text).expect_err(value);
        let bare = value.trim();
        assert!(
            bare.len() < 4 || !reason.contains(bare),
            "the reason repeats the value: {reason}"
        );
    }
}

#[test]
fn emails() {
    assert_canonical(
        Email,
        &[
            ("ann@example.com", "ann@example.com"),
            ("  Ann.Lee+News@Example.COM ", "ann.lee+news@example.com"),
            (
                "o'hara!#$%&*/=?^_`{|}~-@example.co.uk",
                "o'hara!#$%&*/=?^_`{|}~-@example.co.uk",
            ),
            // Domains become A-labels, regardless of how they were typed.
            ("info@müller.example", "info@xn--mller-kva.example"),
            ("info@MÜLLER.example", "info@xn--mller-kva.example"),
            ("info@mu\u{308}ller.example", "info@xn--mller-kva.example"),
            ("info@xn--mller-kva.example", "info@xn--mller-kva.example"),
            ("info@straße.example", "info@xn--strae-oqa.example"),
            ("info@例え.テスト", "info@xn--r8jz45g.xn--zckzah"),
            ("info@пример.рф", "info@xn--e1afmkfd.xn--p1ai"),
            ("info@ｅｘａｍｐｌｅ。com", "info@example.com"),
            // Local parts beyond ASCII (RFC 6531), composed and in lower case.
            ("JOSÉ@example.es", "josé@example.es"),
            ("jose\u{301}@example.es", "josé@example.es"),
            ("Ωμέγα@example.gr", "ωμέγα@example.gr"),
            // A Turkish keyboard produces a capital I with a dot at the start of a word. Its
            // lower-case form is a plain `i`.
            ("İrem@example.com", "irem@example.com"),
            ("\u{130}\u{316}@example.com", "i\u{316}@example.com"),
            // Typed on Chinese and Japanese keyboards, and on a Persian one.
            ("ｔａｎａｋａ＠ｅｘａｍｐｌｅ．ｃｏｍ", "tanaka@example.com"),
            ("ann．lee＋news＠example。com", "ann.lee+news@example.com"),
            ("zhang。wei@example.cn", "zhang.wei@example.cn"),
            ("ali۱۲۳@example.ir", "ali123@example.ir"),
            // Invisible marks that contact lists and chats add around and inside an address.
            ("\u{202a}ann@example.com\u{202c}", "ann@example.com"),
            ("\u{feff}ann\u{200b}@\u{2060}example.com ", "ann@example.com"),
            ("ann\u{3164}@example.com", "ann@example.com"),
            ("ann\u{ad}\u{34f}\u{fe0f}@exam\u{ad}ple.com", "ann@example.com"),
            // Changes made by autocorrection.
            ("o\u{2019}hara@example.com", "o'hara@example.com"),
            ("anne\u{2011}marie@example.com", "anne-marie@example.com"),
            // Persian words contain an invisible character between letters that are not joined. It
            // is dropped before the @, and kept in a domain, where it makes a difference.
            ("نامه\u{200c}ای@example.ir", "نامهاي@example.ir"),
            ("سلام@نامه\u{200c}ای.com", "سلام@xn--mgba3gch31f060k.com"),
            ("ivan.иванов@example.ru", "ivan.иванов@example.ru"),
            ("田中tanaka@example.jp", "田中tanaka@example.jp"),
            ("сосо@example.ru", "coco@example.ru"),
            ("用户@example.cn", "用户@example.cn"),
            ("प्रिया@example.in", "प्रिया@example.in"),
        ],
    );
}

#[test]
fn invalid_emails() {
    assert_refused(
        Email,
        &[
            "",
            "   ",
            "nonsense",
            "@example.com",
            "ann@",
            "ann@localhost",
            "ann@127.0.0.1",
            "ann@[127.0.0.1]",
            "ann@example..com",
            "ann@example.com.",
            "ann@-example.com",
            "ann@exa mple.com",
            "ann@exam_ple.com",
            ".ann@example.com",
            "ann.@example.com",
            "a..nn@example.com",
            "a nn@example.com",
            "\"a nn\"@example.com",
            "ann@lee@example.com",
            "ann\u{202e}@example.com",
            // A Cyrillic а among Latin letters, before and after the @.
            "\u{430}nn@example.com",
            "ann@ex\u{430}mple.com",
            "ann@xn--exmple-4nf.com",
            "ann,bob@example.com",
            "Ann <ann@example.com>",
            "ann\u{7}@example.com",
        ],
    );
    let long_local = format!("{}@example.com", "x".repeat(65));
    let long_domain = format!("ann@{}.com", ["x".repeat(62).as_str(); 4].join("."));
    let long_address = format!(
        "{}@{}.com",
        "x".repeat(64),
        ["x".repeat(62).as_str(); 3].join(".")
    );
    let long_label = format!("ann@{}.com", "x".repeat(64));
    assert_refused(Email, &[&long_local, &long_domain, &long_label, &long_address]);
}

#[test]
fn case_of_local_parts_is_the_realms_policy() {
    let sensitive = RealmConfig {
        email_local_part_case_insensitive: false,
        ..config()
    };
    let canonical = canonicalize(Email, "Ann@Example.COM", "", &sensitive).unwrap();
    assert_eq!(canonical.text, "Ann@example.com");
    let canonical = canonicalize(Email, "Ștefan@example.ro", "", &sensitive).unwrap();
    assert_eq!(canonical.text, "Ştefan@example.ro");
}

#[test]
fn phones() {
    assert_canonical(
        Phone,
        &[
            ("+41 44 668 18 00", "+41446681800"),
            ("044 668 18 00", "+41446681800"),
            ("+41(0)44-668-18-00", "+41446681800"),
            ("+41/44/6681800", "+41446681800"),
            ("+44 (0)20 7946 0018", "+442079460018"),
            ("+44 7700 900123", "+447700900123"),
            ("+1 (202) 555-0143", "+12025550143"),
            ("+1.555.555.0143", "+15555550143"),
            ("+49 151 12345678", "+4915112345678"),
            ("+33 6 12 34 56 78", "+33612345678"),
            // Italy keeps its leading zero.
            ("+39 02 3661 8300", "+390236618300"),
            ("+91 98765 43210", "+919876543210"),
            ("+86 138 1234 5678", "+8613812345678"),
            ("+81 3-1234-5678", "+81312345678"),
            ("+55 11 98765-4321", "+5511987654321"),
            ("+54 9 11 2345 6789", "+5491123456789"),
            ("+380 50 123 45 67", "+380501234567"),
            ("+234 801 234 5678", "+2348012345678"),
            ("+358 40 1234567", "+358401234567"),
            // Digits as typed on keyboards in Cairo, Tehran, Delhi and Tokyo.
            ("+٤١٤٤٦٦٨١٨٠٠", "+41446681800"),
            ("+۴۱۴۴۶۶۸۱۸۰۰", "+41446681800"),
            ("+४१४४६६८१८००", "+41446681800"),
            ("＋４１４４６６８１８００", "+41446681800"),
            ("\u{a0}+41\u{202f}44\u{2011}668 18 00", "+41446681800"),
        ],
    );
    assert_refused(
        Phone,
        &[
            "",
            "+",
            "12",
            "+999123456",
            "+0123456789",
            "+4144",
            "+1202555014",
            "+120255501433",
            "+41446681800123456",
            "1-800-FLOWERS",
            "+41 44 668 18 00 ext. 5",
            "tel:+41446681800",
            "41+446681800",
            "++41446681800",
            "+41446681800;x",
            "ann",
        ],
    );
    // Without a default region, only the international form is accepted.
    let nowhere = RealmConfig::default();
    assert!(canonicalize(Phone, "044 668 18 00", "", &nowhere).is_err());
    assert!(canonicalize(Phone, "+41 44 668 18 00", "", &nowhere).is_ok());
}

#[test]
fn usernames() {
    assert_canonical(
        Username,
        &[
            ("ann", "ann"),
            ("  Ann.Lee-7_x ", "ann.lee-7_x"),
            ("ＡＮＮ", "ann"),
            ("Jose\u{301}", "josé"),
            ("STRAẞE", "strasse"),
            ("straße", "strasse"),
            ("Иван", "иван"),
            ("νικος", "νικοσ"),
            ("ΝΙΚΟΣ", "νικοσ"),
            ("Ωμέγα", "ωμέγα"),
            ("משה", "משה"),
            ("أحمد", "أحمد"),
            ("田中さくら", "田中さくら"),
            ("김철수", "김철수"),
            ("プリヤ7", "プリヤ7"),
            ("ﾌﾟﾘﾔ７", "プリヤ7"),
            ("ジョン・スミス", "ジョン・スミス"),
            ("col·legi", "col·legi"),
            // Capitals of Turkish keyboards.
            ("İLKER", "ilker"),
            ("ılker", "ilker"),
            // Phonetic letters that look like the usual ones.
            ("ɡooɡle", "google"),
            // Letters of Persian, Urdu and Kurdish, and digits from Persian and Arabic keyboards.
            ("علی۷", "علي7"),
            ("علي٧", "علي7"),
            ("مصطفى", "مصطفي"),
            ("محـــمد", "محمد"),
            ("می\u{200c}خواهم", "ميخواهم"),
            ("ابراھیم", "ابراهيم"),
            ("ابراہیم", "ابراهيم"),
            ("فاطمۃ", "فاطمة"),
            // Romanian letters with a comma or with a cedilla.
            ("Ștefan", "ştefan"),
            ("Ştefan", "ştefan"),
            ("s\u{326}tefan", "ştefan"),
            ("Ǝli", "əli"),
            // Letters that older and newer keyboards write in different ways.
            ("മോഹന്\u{200d}", "മോഹൻ"),
            ("শরত্\u{200d}", "শরৎ"),
            ("गोर्\u{200d}हे", "गोऱ्हे"),
            ("ஶ்ரீதர்", "ஸ்ரீதர்"),
            ("เเดง", "แดง"),
            // Computer keyboards have no geresh.
            ("ג׳ורג׳", "ג'ורג'"),
            ("ג'ורג'", "ג'ורג'"),
            ("ann\u{200b}", "ann"),
            ("ann\u{ad}lee", "annlee"),
            ("\u{200f}משה\u{200f}", "משה"),
            ("d\u{2019}arcy", "d'arcy"),
            // Letters that are newer than Unicode 6.3, or whose lower-case forms are.
            ("ᏣᎳᎩ", "ᏣᎳᎩ"),
            ("ꮳꮃꭹ", "ᏣᎳᎩ"),
            ("𞤀𞤁𞤂𞤢𞤃", "𞤢𞤣𞤤𞤢𞤥"),
            ("𐒰𐓈𐒰", "𐓘𐓰𐓘"),
            ("𫠠𫠡", "𫠠𫠡"),
            // Cyrillic letters that no reader can tell from Latin ones.
            ("сосо", "coco"),
            ("0xcafe", "0xcafe"),
            ("a", "a"),
        ],
    );
    assert_canonical(Username, &[(&"x".repeat(64), &"x".repeat(64))]);
    // A reader counts 30 characters here. They take 360 bytes.
    let hindi = "क्षि".repeat(30);
    assert_canonical(Username, &[(&hindi, &hindi)]);
    // Each of these letters takes 3 bytes as typed, and 6 in its canonical form.
    assert_canonical(Username, &[(&"\u{958}".repeat(64), &"\u{915}\u{93c}".repeat(64))]);
}

#[test]
fn names_that_merely_resemble_each_other_are_different() {
    let canonical = |name: &str| canonicalize(Username, name, "", &config()).unwrap().text;
    // Cyrillic capitals, and a Chinese character among Katakana.
    for (name, other) in [("TOM", "ТОМ"), ("ニコ", "二コ")] {
        assert_ne!(canonical(name), canonical(other), "{name}");
    }
}

#[test]
fn invalid_usernames() {
    assert_refused(
        Username,
        &[
            "",
            " ",
            "ann lee",
            "ann@example.com",
            "ann＠example",
            "12345",
            "+41446681800",
            "+ann",
            "079-666 12 34",
            "٤١٤٤",
            "...",
            // A Cyrillic а among Latin letters; Greek and Latin.
            "p\u{430}ypal",
            "αlpha",
            "ann\u{202e}lee",
            "ann\u{7}",
            "☃snow",
            "3משה",
            "משה.",
            "\u{3164}",
        ],
    );
    assert_refused(Username, &[&"x".repeat(65)]);
}

#[test]
fn external_identifiers_are_exact() {
    let config = config();
    let subject = canonicalize(External, " Sub|7 ", "https://idp.example/", &config).unwrap();
    assert_eq!(
        (subject.issuer.as_str(), subject.text.as_str()),
        ("https://idp.example/", " Sub|7 ")
    );
    assert!(canonicalize(External, "sub", "", &config).is_err());
    assert!(canonicalize(External, "", "https://idp.example", &config).is_err());
    assert!(canonicalize(External, "a\nb", "https://idp.example", &config).is_err());
    assert!(canonicalize(External, "sub", &"x".repeat(256), &config).is_err());
    assert!(canonicalize(External, &"x".repeat(1_025), "i", &config).is_err());
    assert!(canonicalize(Email, "ann@example.com", "https://idp.example", &config).is_err());
}

/// Text composed of alphabets, marks and problematic characters that occur in identifiers.
fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        4 => "[a-zA-Z0-9]{1,4}",
        1 => "[.+@_ ()/-]",
        1 => "[éÉßẞİıſσςΣΩάǅﬁ]{1,2}",
        1 => "[\u{300}-\u{308}\u{345}]",
        1 => "[а-яА-Яא-תء-ي०-९٠-٩々ぁ-んァ-ヶ가-힣ａ-ｚＡ-Ｚ０-９]{1,3}",
        1 => any::<char>().prop_map(String::from),
    ];
    proptest::collection::vec(piece, 0..8).prop_map(|pieces| pieces.concat())
}

fn value(kind: IdentifierKind) -> BoxedStrategy<String> {
    match kind {
        Email => (text(), text())
            .prop_map(|(local, domain)| format!("{local}@{domain}.example"))
            .boxed(),
        Phone => "[+]?[0-9 ()/.-]{0,18}".boxed(),
        _ => text().boxed(),
    }
}

/// Changes the spelling in a way that a reader does not notice.
fn invisible_variant(value: &str, disguise: u8) -> String {
    match disguise {
        // The iota below a letter becomes a letter of its own, and takes the marks after it along.
        // So they are composed first, as `canonicalize` does.
        0 if value.nfd().any(|c| c == '\u{345}') => value.nfc().collect::<String>().to_uppercase(),
        0 => value.to_uppercase(),
        1 => value.to_lowercase(),
        2 => value.chars().flat_map(|c| [c, '\u{2060}']).collect(),
        3 => format!("\u{202a}{value}\u{202c}"),
        4 => value
            .chars()
            .map(|c| match c {
                '!'..='~' => char::from_u32(c as u32 + 0xfee0).unwrap(),
                _ => c,
            })
            .collect(),
        _ => format!("\u{feff}{value}"),
    }
}

fn kind_and_value() -> impl Strategy<Value = (IdentifierKind, String)> {
    prop_oneof![Just(Email), Just(Phone), Just(Username)]
        .prop_flat_map(|kind| value(kind).prop_map(move |value| (kind, value)))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// A canonical form is its own canonical form, and no other kind of identifier accepts it.
    #[test]
    fn canonical_forms_are_stable_and_apart((kind, value) in kind_and_value(), sensitive: bool) {
        let config = RealmConfig { email_local_part_case_insensitive: !sensitive, ..config() };
        if let Ok(canonical) = canonicalize(kind, &value, "", &config) {
            let again = canonicalize(kind, &canonical.text, "", &config);
            prop_assert_eq!(again.as_ref(), Ok(&canonical));
            for other in [Email, Phone, Username].into_iter().filter(|other| *other != kind) {
                let other = canonicalize(other, &canonical.text, "", &config);
                prop_assert!(other.is_err(), "{:?} is also {:?}", canonical, other);
            }
        }
    }

    /// Spellings that look the same have the same canonical form.
    #[test]
    fn what_looks_the_same_is_the_same((kind, value) in kind_and_value(), disguise in 0..6_u8) {
        if let Ok(canonical) = canonicalize(kind, &value, "", &config()) {
            // Only the part before the @ is disguised. In domains, `ß` and `ss` are different.
            let (local, domain) = value.rsplit_once('@').filter(|_| kind == Email).unwrap_or((&value, ""));
            let at = if kind == Email { "@" } else { "" };
            let typed = format!("{}{at}{domain}", invisible_variant(local, disguise));
            prop_assume!(typed.len() <= IDENTIFIER_BYTES_MAX);
            let again = canonicalize(kind, &typed, "", &config());
            prop_assert_eq!(again, Ok(canonical), "{:?} disguised as {}", value, disguise);
        }
    }
}
