//! Tests of the tables of other programs.

use holdfast_wire::v1;
use serde_json::json;

use super::*;
use crate::providers::tests::{describe_result, mapping, split_pair};

const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";
const TOTP_SECRET: &str = "GEZDGNBVGY3TQOJQ";

/// Reads a row, given as `COLUMN=VALUE` with `&` between them.
fn read_mapped_row(row: &str, mapping: &Mapping) -> Result<(Value, Vec<String>), String> {
    let row = row.replace("BCRYPT", BCRYPT).replace("APP", TOTP_SECRET);
    let pairs = row.split('&').map(split_pair);
    let (names, cells): (Vec<_>, Vec<_>) = pairs.unzip();
    TableLayout::new(mapping, &names)
        .convert_cells(cells)
        .map(describe_result)
}

fn read_row(row: &str) -> (Value, Vec<String>) {
    read_mapped_row(row, &Mapping::default()).unwrap()
}

/// The identifiers, with `!` after verified ones, and then the restrictions.
fn summarize_account(account: &Value) -> String {
    let list = |name: &str| account[name].as_array().cloned().unwrap_or_default();
    let identifiers = list("identifiers").into_iter().map(|one| {
        let mark = if one["verification"].is_null() { "" } else { "!" };
        format!("{}{mark}", one["value"].as_str().unwrap())
    });
    let codes = list("restrictions")
        .into_iter()
        .map(|one| format!("[{}]", one["code"].as_str().unwrap()));
    identifiers.chain(codes).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_tables_of_known_programs_are_read() {
    for (row, expected, besides) in [
        (
            "UserName=k@x.org&NormalizedUserName=K@X.ORG&Email=k@x.org&EmailConfirmed=1&PhoneNumber=NULL&\
             SecurityStamp=ABC&TwoFactorEnabled=0&LockoutEnd=2999-01-01 00:00:00 +00:00&LockoutEnabled=1",
            "k@x.org! [locked]",
            &["NormalizedUserName", "SecurityStamp"][..],
        ),
        (
            "primary_email_address=k@x.org&verified_email_addresses=l@x.org|k@x.org&\
             unverified_email_addresses=m@x.org&totp_secret=APP&password_digest=BCRYPT&password_hasher=bcrypt",
            "k@x.org! l@x.org! m@x.org",
            &["password (bcrypt)", "one-time codes"],
        ),
        (
            "email=k@x.org&encrypted_password=BCRYPT&reset_password_token=abc&confirmed_at=2021-02-03 04:05:06&\
             locked_at=2022-02-03 04:05:06&otp_secret=APP&otp_backup_codes={BCRYPT}&otp_required_for_login=t",
            "k@x.org! [locked]",
            &[
                "reset_password_token",
                "password (bcrypt)",
                "one-time codes",
                "recovery codes",
            ],
        ),
        (
            "password=!0123456789012345678901234567890123456789&is_superuser=f&username=kim&is_active=f&date_joined=",
            "kim [inactive]",
            &[],
        ),
        (
            "status=LOCKED_OUT&login=k@x.org&email=k@x.org&secondEmail=l@x.org",
            "k@x.org [locked_out]",
            &[],
        ),
        (
            "aud=a&email=k@x.org&encrypted_password=&confirmed_at=2021-02-03 04:05:06+00&phone=12025550119&\
             phone_confirmed_at=2021-02-03 04:05:06+00&banned_until=2001-01-01 00:00:00+00&\
             raw_user_meta_data={\"provider_token\":\"abc\"}",
            "k@x.org +12025550119!",
            &["raw_user_meta_data.provider_token"],
        ),
        (
            "user_login=kim&user_pass=5f4dcc3b5aa765d61d8327deb882cf99&user_nicename=kim&user_email=k@x.org&\
             user_activation_key=17:BCRYPT&user_status=1",
            "k@x.org kim [inactive]",
            &["user_activation_key", "password (md5)"],
        ),
    ] {
        let (account, rest) = read_row(row);
        assert_eq!(summarize_account(&account), expected, "{row}");
        assert_eq!(rest, besides, "{row}");
        assert!(
            !account.to_string().contains("abc") && !account.to_string().contains('$'),
            "{account}"
        );
    }
}

#[test]
fn a_flag_verifies_one_identifier() {
    for (row, expected) in [
        (
            "email=a@x.org&email 2=b@x.org&email_verified=t",
            "a@x.org! b@x.org",
        ),
        ("email=&email 2=b@x.org&email_verified=t", "b@x.org"),
        (
            "email=a@x.org&email2=b@x.org&email_verified2=t",
            "a@x.org b@x.org",
        ),
        (
            "mobile=+12025550118&phone=+12025550119&phone_verified=t",
            "+12025550119! +12025550118",
        ),
        (
            "username=b@x.org&email=a@x.org&email_verified=t&username_verified=t",
            "a@x.org! b@x.org",
        ),
    ] {
        assert_eq!(summarize_account(&read_row(row).0), expected, "{row}");
    }
}

#[test]
fn words_for_no_value_are_no_values() {
    let (account, _) =
        read_row(r"email=a@x.org&username=NULL&phone=NaN&first_name=\N&last_name=Null&deleted_at=0000-00-00");
    assert_eq!(
        (summarize_account(&account).as_str(), &account["display_name"]),
        ("a@x.org", &json!("Null"))
    );
}

#[test]
fn a_row_that_may_bar_its_user_is_never_active() {
    for (row, words) in [
        ("blocked=x", "blocked: `x` is neither"),
        ("deleted_at=2024-06-01", "was deleted"),
        ("status=deleted", "was deleted"),
        ("is_active=NULL", "has no value"),
    ] {
        let why = read_mapped_row(row, &Mapping::default()).unwrap_err();
        assert!(why.contains(words), "{row}: {why}");
    }
    assert_eq!(
        read_row("status=7&ban_note=rude").1,
        ["doubt ban_note", "doubt status"]
    );
    assert_eq!(
        read_row("banned=t&ban_note=rude").1,
        [""; 0],
        "the user is barred anyway"
    );
    for (map, expected) in [
        ("active:7=status", ""),
        ("active:1=status", "[inactive]"),
        ("attributes.s=status", ""),
    ] {
        let (account, rest) = read_mapped_row("status=7", &mapping(&[map])).unwrap();
        assert_eq!(
            (summarize_account(&account).as_str(), rest.len()),
            (expected, 0),
            "{map}"
        );
    }
}

#[test]
fn a_credential_is_stored_lost_or_asked_about() {
    for (row, besides, restrictions) in [
        ("password=hunter2", &["lost password"][..], ""),
        ("password=!BCRYPT", &["password (bcrypt)"], "[locked]"),
        ("c3=BCRYPT", &["c3", "doubt c3"], ""),
        (
            "password=5f4dcc3b5aa765d61d8327deb882cf99&salt=abc",
            &["doubt password"],
            "",
        ),
        (
            "otp_secret={\"p\":\"encrypted\"}",
            &["lost otp_secret"],
            "[second_factor_lost]",
        ),
        (
            "two_factor_enabled=1",
            &["lost two_factor_enabled"],
            "[second_factor_lost]",
        ),
        (
            "two_factor_enabled=1&totp=APP&backup_codes=a1,b2",
            &["one-time codes", "lost backup_codes"],
            "",
        ),
        ("two_factor_enabled=0&totp=APP", &["totp"], ""),
        ("has_mfa=[]", &[], ""),
        ("yubikey=cccc", &["yubikey", "doubt yubikey"], ""),
    ] {
        let (account, rest) = read_row(row);
        assert_eq!(rest, besides, "{row}");
        assert_eq!(summarize_account(&account), restrictions, "{row}");
    }
}

#[test]
fn without_credentials_none_is_lost_and_none_is_an_attribute() {
    let mut mapping = Mapping::default();
    mapping.without_credentials = true;
    let (account, rest) =
        read_mapped_row("user_pass=hunter2&c3=BCRYPT&otp_secret=APP&has_mfa=t", &mapping).unwrap();
    assert_eq!(account, json!({}));
    assert_eq!(rest, ["c3", "user_pass", "one-time codes"]);
}

#[test]
fn times_and_languages_are_converted() {
    let (account, _) = read_row("created=06.10.2020&locale=pt_PT&blocked=TRUE&disabled=no&first name=Ann");
    assert_eq!(account["attributes"]["created_at"], "06.10.2020");
    assert_eq!(
        (&account["locale"], &account["display_name"]),
        (&json!("pt-PT"), &json!("Ann"))
    );
    assert_eq!(summarize_account(&account), "[blocked]");
    let (account, _) = read_row("created=1601998535");
    assert_eq!(
        account["attributes"]["created_at"]["timestamp"],
        "2020-10-06T15:35:35Z"
    );
}

#[test]
fn a_joined_table_of_factors_loses_none() {
    for (row, besides, restrictions) in [
        (
            "password=BCRYPT&secret=APP",
            &["secret", "password (bcrypt)", "doubt secret"][..],
            "",
        ),
        (
            "has_mfa=t&seed=APP",
            &["seed", "lost has_mfa", "doubt seed"],
            "[second_factor_lost]",
        ),
        (
            "factor_type=totp&status=verified&secret=APP",
            &["one-time codes"],
            "",
        ),
        (
            "factor_type=phone&status=verified&secret=",
            &["lost factor_type"],
            "[second_factor_lost]",
        ),
        ("factor_type=totp&status=unverified&secret=APP", &["secret"], ""),
        // In the next rows, `status` is that of the account, not of the second factor.
        (
            "factor_type=totp&status=banned&secret=APP",
            &["one-time codes"],
            "[banned]",
        ),
        ("factor_type=&status=unverified&secret=", &[], "[unverified]"),
        (
            "status=unverified&factor_type=totp&secret=APP",
            &["one-time codes"],
            "[unverified]",
        ),
    ] {
        let (account, rest) = read_row(row);
        assert_eq!(rest, besides, "{row}");
        assert_eq!(summarize_account(&account), restrictions, "{row}");
    }
}

/// The first credential in a row, which is read with these arguments of `--map`.
fn first_credential(row: &str, maps: &[&str]) -> v1::credential::Value {
    let (names, cells): (Vec<_>, Vec<_>) = row.split('&').map(split_pair).unzip();
    let (_, mut rest) = TableLayout::new(&mapping(maps), &names)
        .convert_cells(cells)
        .unwrap();
    assert!(
        rest.ambiguous_fields.is_empty() && rest.lost.is_empty(),
        "{row}: {rest:?}"
    );
    rest.credentials.remove(0).value
}

#[test]
fn the_secret_of_an_app_has_the_settings_beside_it() {
    let mut expected = v1::Totp {
        secret: b"12345678901234567890".to_vec().into(),
        digits: 8,
        period: Some(prost_types::Duration {
            seconds: 60,
            nanos: 0,
        }),
        ..v1::Totp::default()
    };
    expected.set_algorithm(v1::TotpAlgorithm::Sha256);
    let expected = v1::credential::Value::Totp(expected);
    let base32 = format!("digits=8&totp_secret={TOTP_SECRET}{TOTP_SECRET}&step=60&algorithm=SHA256");
    assert!(first_credential(&base32, &[]) == expected);
    let hex = "key=3132333435363738393031323334353637383930&step=60&digits=8&algorithm=SHA256";
    assert!(first_credential(hex, &["totp_secret_hex=key"]) == expected);
    assert_eq!(
        read_row("digits=8&step=2").0["attributes"],
        json!({ "digits": "8", "step": "2" })
    );
}

#[test]
fn a_password_may_be_in_one_of_two_columns() {
    assert_eq!(
        read_row("password=&old_hash=BCRYPT").1,
        ["old_hash", "doubt old_hash"]
    );
    assert_eq!(
        read_row("password=BCRYPT&old_hash=BCRYPT").1,
        ["old_hash", "password (bcrypt)"]
    );
    let other = BCRYPT.replace("tAt6", "uBu7");
    let maps = ["password_hash=old_hash", "password_hash=password"];
    for row in [
        format!("old_hash={BCRYPT}&password="),
        format!("old_hash={other}&password={BCRYPT}"),
        format!("password={BCRYPT}&old_hash={other}"),
    ] {
        let expected = v1::credential::Value::PasswordHash(v1::PasswordHash {
            hash: BCRYPT.to_owned(),
        });
        assert!(first_credential(&row, &maps) == expected, "{row}");
    }
}

#[test]
fn yaml_is_examined_like_json() {
    for (yaml, besides, kept) in [
        (
            "---\n:otp_secret: APP\n:theme: dark",
            &["one-time codes"][..],
            "---\n:theme: dark",
        ),
        (
            "---\ncrm:\n  api_token: abc\n",
            &["c.crm.api_token"],
            "---\ncrm:\n",
        ),
        (
            "a: 1\npassword: abc",
            &["c.password", "doubt c.password"],
            "a: 1\n",
        ),
        ("---\nbanned: true", &["doubt c.banned"], "---\nbanned: true"),
        (
            "---\nbanned: false\nplan: gold",
            &[],
            "---\nbanned: false\nplan: gold",
        ),
    ] {
        let (account, rest) = read_row(&format!("c={yaml}"));
        assert_eq!(rest, besides, "{yaml}");
        assert_eq!(account["attributes"]["c"], kept, "{yaml}");
    }
    let mapped = read_mapped_row("c=---\nbanned: true", &mapping(&["restrictions.banned=c.banned"]));
    assert_eq!(summarize_account(&mapped.unwrap().0), "[banned]");
}

#[test]
fn bars_have_their_ends() {
    let end = "2999-01-01T00:00:00Z";
    for (row, code, expected) in [
        ("banned=1&banned_until=END", "banned", json!(end)),
        ("banned=1&banned_until=", "banned", Value::Null),
        ("banned=1&banned_until=2001-01-01", "banned", Value::Null),
        ("locked=1&locked_until=END", "locked", Value::Null),
        ("ban_expires=END", "banned", json!(end)),
        ("unlock_at=END", "locked", json!(end)),
    ] {
        let restriction = &read_row(&row.replace("END", end)).0["restrictions"][0];
        assert_eq!(
            (&restriction["code"], &restriction["expire_time"]),
            (&json!(code), &expected),
            "{row}"
        );
    }
    for (time, expected) in [("2001-01-01", "[expired]"), (end, ""), ("", ""), ("infinity", "")] {
        let read = read_mapped_row(
            &format!("valid_until={time}"),
            &mapping(&["active_until=valid_until"]),
        );
        assert_eq!(summarize_account(&read.unwrap().0), expected, "{time}");
    }
}

#[test]
fn a_login_at_a_provider_is_imported_or_reported() {
    let is_reported = |maps: &[&str]| {
        let names = ["meta", "subject"].map(str::to_owned);
        let cells = [r#"{"provider":"google"}"#, "1234"].map(str::to_owned);
        let (_, rest) = TableLayout::new(&mapping(maps), &names)
            .convert_cells(cells.into())
            .unwrap();
        rest.remarks.iter().any(|remark| remark.field == "meta.provider")
    };
    assert!(is_reported(&[]));
    assert!(!is_reported(&["external:https://accounts.google.com=subject"]));
}

#[test]
fn a_ban_that_began_before_its_passed_end_is_over() {
    for (row, restrictions, besides) in [
        ("banned_at=2021-03-01&banned_until=2021-03-02", "", &[][..]),
        ("banned_at=2022-03-01&banned_until=2021-03-02", "[banned]", &[]),
        ("banned=t&banned_until=1970-01-01", "[banned]", &[]),
        (
            "banned=t&banned_until=2021-03-02",
            "[banned]",
            &["doubt banned_until"],
        ),
    ] {
        let (account, rest) = read_row(row);
        assert_eq!(summarize_account(&account), restrictions, "{row}");
        assert_eq!(rest, besides, "{row}");
    }
    let told = read_mapped_row(
        "banned=t&end=2021-03-02",
        &mapping(&["restriction_ends.banned=end"]),
    );
    assert_eq!(summarize_account(&told.unwrap().0), "");
}

#[test]
fn the_times_of_directories_end_an_access() {
    for (time, expected) in [
        ("132000000000000000", "[expired]"),
        ("20200101000000Z", "[expired]"),
        ("190000000000000000", ""),
        ("9223372036854775807", ""),
        ("0", ""),
    ] {
        let read = read_mapped_row(&format!("end={time}"), &mapping(&["active_until=end"]));
        assert_eq!(summarize_account(&read.unwrap().0), expected, "{time}");
    }
}

#[test]
fn an_unimportant_cell_costs_no_account() {
    for value in ["n/a", "-", "202-555-0143 x12", "#N/A"] {
        let (account, _) = read_row(&format!(
            "email=a@x.org&phone={value}&plan=#N/A&size=1e+06&name=#REF!"
        ));
        assert_eq!(summarize_account(&account), "a@x.org");
        assert_eq!(
            account["attributes"],
            json!({ "phone_number": value, "plan": "#N/A", "size": "1e+06" })
        );
    }
}

#[test]
fn the_hashes_of_kratos_and_magento_get_the_usual_form() {
    let rest = "r=8,p=1$c2FsdHNhbHRzYWx0$GrCz5Zbdu5PgQQ7W7J4QjlydxqDEBbXC3ZPV9ySVDDM=";
    for (given, hash) in [
        (
            format!("$scrypt$ln=16384,{rest}"),
            format!("$scrypt$ln=14,{rest}"),
        ),
        (
            format!("{}:salt:1", "0".repeat(64)),
            format!("$sha256$salt=prefix$c2FsdA${}", "A".repeat(43)),
        ),
    ] {
        let expected = v1::credential::Value::PasswordHash(v1::PasswordHash { hash });
        assert!(
            first_credential(&format!("password={given}"), &[]) == expected,
            "{given}"
        );
    }
}
