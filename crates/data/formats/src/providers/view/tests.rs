//! Tests of views, and of the mapping files that they share with tables.

use super::*;

const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

fn view(mapping: &Mapping, columns: &str, issuer: &str) -> Result<SqlViewLayout, Error> {
    let columns: Vec<String> = columns.split(',').map(str::to_owned).collect();
    let rules = v1::RealmConfig {
        username_issuer: issuer.to_owned(),
        ..v1::RealmConfig::default()
    };
    SqlViewLayout::new(mapping, &columns, &rules)
}

/// Converts a row whose columns have the names of their meanings.
fn convert(cells: &[(&str, &str)], issuer: &str) -> Result<ConvertedSourceRow, String> {
    let cells = [("account_id", "7")].iter().chain(cells);
    let (names, row): (Vec<_>, Vec<_>) = cells.map(|(name, text)| (*name, Some(*text))).unzip();
    let lines: Vec<String> = names.iter().map(|name| format!("'{name}' = '{name}'")).collect();
    let mapping = Mapping::parse("m", &format!("[columns]\n{}", lines.join("\n"))).unwrap();
    view(&mapping, &names.join(","), issuer).unwrap().convert(&row)
}

#[test]
fn a_user_name_logs_in_or_is_a_named_loss() {
    use v1::IdentifierKind::{External, Username};
    for (name, kind) in [
        ("None", Username),
        ("NULL", Username),
        ("john doe", External),
        ("12345678", External),
        ("dj★", External),
    ] {
        let kept = convert(&[("username", name)], "old").unwrap();
        let identifier = &kept.item.account.unwrap().identifiers[0];
        assert_eq!(
            (identifier.kind(), identifier.value.as_str(), kept.losses.len()),
            (kind, name, 0)
        );
        let losses = convert(&[("username", name)], "").unwrap().losses;
        assert_eq!(losses.len(), usize::from(kind == External), "{name}");
    }
}

#[test]
fn a_user_name_that_is_an_address_gets_a_remark() {
    let remarks = |email| {
        convert(&[("email", email), ("username", "old@x.org")], "")
            .unwrap()
            .remarks
    };
    assert_eq!(remarks("old@x.org"), []);
    assert_eq!(remarks("new@x.org")[0].field, "username");
}

#[test]
fn a_verification_needs_no_method() {
    for (state, method) in [("VERIFIED", "import"), ("UNVERIFIED", "")] {
        let list = format!(r#"[{{"kind":"email","value":"a@x.org","verification":{{"state":"{state}"}}}}]"#);
        let account = convert(&[("identifiers", &list)], "")
            .unwrap()
            .item
            .account
            .unwrap();
        assert_eq!(
            account.identifiers[0].verification.as_ref().unwrap().method,
            method
        );
    }
}

#[test]
fn a_hash_keeps_its_label_and_its_original_text() {
    let labelled = format!("{{bcrypt}}{BCRYPT}");
    for (text, stored) in [
        (labelled.clone(), &labelled[..]),
        (format!("b'{BCRYPT}'"), BCRYPT),
    ] {
        let user = convert(&[("password_hash", &text)], "").unwrap();
        let hash = v1::PasswordHash {
            hash: stored.to_owned(),
        };
        let value = &user.item.secrets.unwrap().credentials[0].value;
        assert_eq!(*value, Some(v1::credential::Value::PasswordHash(hash)));
        assert_eq!(user.original_hash.unwrap().0, text);
    }
}

#[test]
fn times_and_lists_are_kept() {
    let time = "2020-10-06 17:35:35+02";
    let credentials =
        format!(r#"[{{"recovery_codes":{{"codes":[{{"hash":"{BCRYPT}","use_time":"{time}"}}]}}}}, null]"#);
    let consents = format!(r#"[{{"purpose":"ads","granted":true,"time":"{time}","source":null}}]"#);
    let row = [
        ("email", "a@x.org"),
        ("email_verified", "t"),
        (
            "identifiers",
            r#"[{"kind":"email","value":"a@x.org"},{"kind":"email","value":"b@x.org"}]"#,
        ),
        ("create_time", time),
        ("last_login_time", time),
        ("restrictions.banned", "t"),
        ("restriction_ends.banned", time),
        ("password_hash", "hunter2"),
        ("credentials", &credentials),
        ("consents", &consents),
    ];
    let ConvertedSourceRow {
        item, losses, claims, ..
    } = convert(&row, "").unwrap();
    let (account, secrets) = (item.account.unwrap(), item.secrets.unwrap());
    let [
        v1::Credential {
            value: Some(v1::credential::Value::RecoveryCodes(codes)),
            ..
        },
    ] = &secrets.credentials[..]
    else {
        panic!("the codes are the only credential")
    };
    let login = secrets.activity.unwrap().last_success.unwrap();
    let times = [
        account.create_time,
        account.restrictions[0].expire_time,
        login.time,
        secrets.consents[0].time,
        codes.codes[0].use_time,
    ];
    assert_eq!(times.map(|time| time.unwrap().seconds), [1_601_998_535; 5]);
    let verified: Vec<bool> = account
        .identifiers
        .iter()
        .map(|one| one.verification.is_some())
        .collect();
    assert_eq!((verified, claims.len()), (vec![true, false], 2));
    assert_eq!((losses.len(), losses[0].field.as_str()), (1, "password_hash"));
}

#[test]
fn an_unreadable_row_is_named_without_its_value_unless_it_is_deleted() {
    for cell in [
        ("active", "a`Kowalska`b"),
        ("status", "Kowalska"),
        ("email", "Kowalska"),
        ("attributes.age:int64", "Kowalska"),
        ("credentials", r#"["Kowalska"]"#),
        ("identifiers", r#"[{"kind":"Kowalska","value":"a"}]"#),
    ] {
        let why = convert(&[cell], "").unwrap_err();
        assert!(why.starts_with(cell.0) && !why.contains("Kowalska"), "{why}");
        let deleted = convert(&[cell, ("deleted", "t")], "").unwrap();
        assert_eq!(deleted.item.source_row(), v1::SourceRow::Absent);
    }
}

#[test]
fn a_draft_has_counts_but_no_values_and_is_read_back() {
    let columns = "id,E-Mail \"1\",password,api_token,ban_note,meta";
    let meta = r#"{"city":"Bern","refresh_token":"hunter2"}"#;
    let row = [
        Some("u-kim"),
        Some("kim@x.org"),
        Some(BCRYPT),
        None,
        None,
        Some(meta),
    ];
    let mut guess = Mapping::default();
    guess.add_hash_setting("key", "hunter2").unwrap();
    let guessed = view(&guess, columns, "").unwrap();
    let mut mapping_stats = guessed.mapping_stats();
    guessed.convert_and_count(&mut mapping_stats, &row).unwrap();
    assert_eq!(mapping_stats.undecided_columns(), ["ban_note"]);
    let text = mapping_stats.draft_mapping_text();
    assert!(
        text.contains("1 x password (bcrypt)") && text.contains("api_token = \"ignore\""),
        "{text}"
    );
    assert!(
        ["kim", "tAt6", "Bern", "hunter2"]
            .iter()
            .all(|value| !text.contains(value)),
        "{text}"
    );
    assert!(
        Mapping::parse("m", &text)
            .unwrap_err()
            .message
            .contains("ban_note")
    );

    let text = text.replace("= \"undecided\"", "= \"ignore\"");
    let mapping = Mapping::parse("m", &text).unwrap();
    // A column that the drafted mapping ignores gets no remark.
    let without_remarks = |user| ConvertedSourceRow {
        remarks: Vec::new(),
        ..user
    };
    assert_eq!(
        view(&mapping, columns, "")
            .unwrap()
            .convert(&row)
            .map(without_remarks),
        guessed.convert(&row).map(without_remarks)
    );
    let saved = format!("\u{feff}# checked\n{text}").replace('\n', " \r\n");
    assert_eq!(Mapping::parse("m", &saved).unwrap().digest(), mapping.digest());
    for (changed, words) in [
        (format!("{columns},barred"), "the mapping lacks: barred"),
        (format!("{columns},ID"), "two columns ID"),
        (columns.replace(",password", ""), "no column password"),
    ] {
        let why = view(&mapping, &changed, "").unwrap_err().message;
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn a_wrong_mapping_file_is_refused_with_its_line() {
    for line in [
        "a = 'emial'",
        "a = email",
        "a = “email”",
        "a.b = 'email'",
        "id = 'email'",
        "a = 'account_id'",
        "[colums]",
    ] {
        let why = Mapping::parse("m", &format!("[columns]\nid = 'account_id'\n{line}\n")).unwrap_err();
        assert!(why.message.starts_with("m, line 3: "), "{line}: {why}");
    }
}
