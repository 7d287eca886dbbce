//! Tests of reading whole texts.

use std::sync::Arc;

use super::*;
use crate::providers::Mapping;

fn service_origin(service: Service) -> Origin {
    Origin::Service(service, Arc::default())
}

fn records(content: &[u8]) -> Vec<Record> {
    records_from(content, Origin::Holdfast)
}

fn open_records(content: &[u8], origin: Origin) -> Result<Records, Error> {
    let content = std::io::Cursor::new(content.to_vec());
    Records::from_reader("f".to_owned(), Box::new(content), None, origin)
}

fn records_from(content: &[u8], origin: Origin) -> Vec<Record> {
    let mut records = open_records(content, origin).unwrap();
    let mut all = Vec::new();
    while let Some(record) = records.next_record().unwrap() {
        all.push(record);
    }
    all
}

#[test]
fn a_value_stays_in_its_column_if_the_first_cell_is_empty() {
    for separator in [",", ";", "|", "\t"] {
        let table = "id,display_name\n,Ann\n ben , \r\n".replace(',', separator);
        let accounts = records(table.as_bytes()).into_iter();
        let accounts: Vec<AccountJson> = accounts.map(|record| record.account.unwrap()).collect();
        let [ann, ben] = &accounts[..] else {
            panic!("{accounts:?}");
        };
        assert_eq!((ann.account_id.as_str(), ann.display_name.as_str()), ("", "Ann"));
        assert_eq!((ben.account_id.as_str(), ben.display_name.as_str()), ("ben", ""));
    }
}

/// Index, line and account id. The id is `?` for invalid records.
fn positions_and_ids(content: &str) -> Vec<(u64, u64, String)> {
    let id = |record: &Record| {
        record
            .account
            .as_ref()
            .map_or("?".to_owned(), |account| account.account_id.clone())
    };
    records(content.as_bytes())
        .iter()
        .map(|record| (record.index, record.line, id(record)))
        .collect()
}

fn owned_positions(records: &[(u64, u64, &str)]) -> Vec<(u64, u64, String)> {
    records
        .iter()
        .map(|(index, line, id)| (*index, *line, (*id).to_owned()))
        .collect()
}

#[test]
fn lines_keep_their_numbers_and_an_invalid_one_affects_no_other() {
    let content =
        "\u{feff}{\"account_id\":\"a\"}\n\n  \r\n{\"nonsense\":1}\n\u{feff}{\"account_id\":\"b\"}\r\n\u{1a}";
    assert_eq!(
        positions_and_ids(content),
        owned_positions(&[(1, 1, "a"), (4, 4, "?"), (5, 5, "b")])
    );
    let found = records(content.as_bytes());
    assert_eq!(found[0].text, b"{\"account_id\":\"a\"}");
    assert_eq!(found[2].end, content.len() as u64);
}

#[test]
fn objects_are_found_regardless_of_line_ends() {
    let two = owned_positions(&[(1, 2, "a"), (2, 3, "b")]);
    assert_eq!(positions_and_ids("[\n{\"id\":\"a\"},\n{\"id\":\"b\"}\n]\n"), two);
    assert_eq!(
        positions_and_ids("[{\"id\":\"a\"},{\"id\":\"b\"}]"),
        owned_positions(&[(1, 1, "a"), (2, 1, "b")])
    );
    assert_eq!(
        positions_and_ids("{\n\"id\": \"a\"\n}\n{\n\"id\":\n\"b\"}"),
        owned_positions(&[(1, 1, "a"), (2, 4, "b")])
    );
    // Concatenated pages of an API.
    assert_eq!(
        positions_and_ids("[{\"id\":\"a\"}]\n[]\n[5,{\"id\":\"b\"}]"),
        owned_positions(&[(1, 1, "a"), (2, 3, "?"), (3, 3, "b")])
    );
}

#[test]
fn a_truncated_file_is_reported() {
    let why = |content: &str| records(content.as_bytes()).pop().unwrap().account.unwrap_err();
    assert!(why("[{\"id\":\"a\"},\n").contains("has no end"));
    assert!(why("[{\"id\":\"a\"},{\"id").contains("has no end"));
    assert_eq!(positions_and_ids("[{\"id\":\"a\"},{\"id").len(), 3);
    assert!(why("id,display_name\na,\"Ann").contains("not closed"));
    assert!(why("id,display_name,email\na,Ann,\nb,Ben").contains("no line end"));
    for complete in [
        "id,display_name\na,Ann",
        "id,display_name\na\n",
        "id,display_name\ra\r",
    ] {
        assert_eq!(
            positions_and_ids(complete),
            owned_positions(&[(2, 2, "a")]),
            "{complete:?}"
        );
    }
}

#[test]
fn a_missing_quotation_mark_loses_no_account_silently() {
    let content = "id,display_name,email\nz0,Zoe,\nz1,\"He said,a@b.example\nz2,hi,c@d.example\nz3,\"x\",e@f.example\nz4,\"Al\",\n";
    assert_eq!(
        positions_and_ids(content),
        owned_positions(&[(2, 2, "z0"), (3, 3, "?"), (6, 6, "z4")])
    );
    let found = records(content.as_bytes()).remove(1);
    let why = found.account.unwrap_err();
    assert!(why.contains("quotation mark in line 3 is closed before"), "{why}");
    assert_eq!(found.text.iter().filter(|byte| **byte == b'\n').count(), 2);

    let header = &b"id,\"email\nz1,a@b.example\nz2,\"c@d.example\"\nz3,\n"[..];
    let refused = open_records(header, Origin::Holdfast).err().unwrap();
    assert!(refused.message.contains("line 1"), "{}", refused.message);
}

#[test]
fn tables_are_read_below_their_titles() {
    let content = "sep=;\r\nOur customers\r\n\r\nID;Display name;E-Mail\r\n1;\"Ann\r\nSmith\";a@b.example\r\n;;\r\n2;Ben;\r\n";
    assert_eq!(
        positions_and_ids(content),
        owned_positions(&[(5, 5, "1"), (8, 8, "2")])
    );
    assert_eq!(
        positions_and_ids("id\ra\rb\r"),
        owned_positions(&[(2, 2, "a"), (3, 3, "b")])
    );
}

#[test]
fn a_record_that_is_too_long_is_skipped() {
    let mut content = b"{\"id\":\"a\"}\n{\"id\":\"".to_vec();
    content.extend(std::iter::repeat_n(b'x', RECORD_BYTES_MAX * 2));
    content.extend(b"\"}\n{\"id\":\"b\"}\n");
    let found = records(&content);
    assert_eq!(found.len(), 3);
    assert!(
        found[1].account.as_ref().unwrap_err().contains("more than"),
        "{:?}",
        found[1].account
    );
    assert!(found[1].text.is_empty());
}

#[test]
fn utf16_without_a_mark_needs_the_option() {
    for text in [
        "id,display_name\r\na,Zoë\r\n",
        "{\"id\":\"a\",\"display_name\":\"Zoë\"}\n",
    ] {
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let hint = open_records(&bytes, Origin::Holdfast)
            .err()
            .unwrap()
            .hint
            .unwrap();
        assert!(hint.contains("--encoding utf-16le"), "{hint}");
        let (input, named) = (
            std::io::Cursor::new(bytes),
            crate::text::encoding("utf-16le").ok(),
        );
        let mut found =
            Records::from_reader("f".to_owned(), Box::new(input), named, Origin::Holdfast).unwrap();
        let account = found.next_record().unwrap().unwrap().account.unwrap();
        assert_eq!(account.display_name, "Zoë");
    }
}

/// Unlike a file, a stream is not checked in advance.
#[test]
fn a_column_name_that_does_not_fit_the_encoding_is_refused() {
    let table = b"Users\nid,email,Stra\xdfe\na,a@example.org,x\n";
    let error = open_records(table, Origin::Table(Arc::default())).err().unwrap();
    assert_eq!(error.message, "f: line 2 has bytes that do not fit the encoding");
    assert!(error.hint.unwrap().contains("--encoding"));
}

#[test]
fn a_file_must_have_the_encoding_in_which_it_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (utf8, latin1) = (
        "id,display_name\na,Müller\n".as_bytes(),
        &b"id,display_name\na,M\xfcller\n"[..],
    );
    for (content, label, words) in [
        (utf8, "windows-1252", Some("omit --encoding")),
        (latin1, "", Some("name the file's encoding")),
        (utf8, "", None),
        (latin1, "windows-1252", None),
        (latin1, "utf-8", None),
        (b"id,display_name\na,Mueller\n", "windows-1252", None),
        (&[b"\xef\xbb\xbf", utf8].concat(), "windows-1252", None),
        (b"i\0d\0\n\0a\0", "utf-16le", None),
    ] {
        std::fs::write(&file, content).unwrap();
        let named = crate::text::encoding(label).ok();
        let checked = Records::open(file.path(), named)
            .unwrap()
            .check_encoding(file.path(), named);
        let hint = checked.err().and_then(|error| error.hint);
        assert_eq!(hint.is_some(), words.is_some(), "{content:x?}, {label}");
        assert!(hint.unwrap_or_default().contains(words.unwrap_or_default()));
    }
}

#[test]
fn invalid_utf8_leads_to_a_hint_about_the_encoding() {
    let found = records(b"{\"id\":\"a\"}\n{\"display_name\":\"Zo\xeb\"}\n");
    assert!(found[1].account.as_ref().unwrap_err().contains("--encoding"));
    assert_eq!(found[1].text, b"{\"display_name\":\"Zo\xeb\"}");
}

#[test]
fn a_text_in_no_known_format_is_refused_with_one_error() {
    let refused = open_records(b"ann\nben\n", Origin::Holdfast).err().unwrap();
    assert!(
        refused.message.contains("neither JSON nor a table"),
        "{}",
        refused.message
    );
    let list = &b"// exported today\n[\n  {\n    \"id\": \"ann\"\n  }\n]\n"[..];
    let refused = open_records(list, Origin::Holdfast).err().unwrap();
    assert!(
        refused.message.contains("line 2: JSON begins here"),
        "{}",
        refused.message
    );
}

/// The tables of other programs are checked like those of Holdfast.
#[test]
fn no_user_in_a_table_is_lost_silently() {
    let service = service_origin(Service::Cognito);
    let any = Origin::Table(Arc::default());
    for (origin, text) in [
        (
            &service,
            "email,cognito:username\na@b.example,\"a\nc@d.example,c\ne@f.example,\"e\"\n",
        ),
        (
            &any,
            "E-Mail,Plan\na@b.example,\"a\nc@d.example,c\ne@f.example,\"e\"\n",
        ),
        (&service, "email,cognito:username\na@b.exam"),
        (&any, "E-Mail,Plan\na@b.exam"),
    ] {
        let records = records_from(text.as_bytes(), origin.clone());
        assert_eq!(records.len(), 1, "{text}");
        let why = records[0].account.as_ref().unwrap_err();
        assert!(
            why.contains("quotation mark in line 2") || why.contains("no line end"),
            "{text}: {why}"
        );
    }
    for (origin, first) in [(service, "email"), (any, "E-Mail")] {
        let header = format!("{first}{}\n", ",name".repeat(20_000));
        let refused = open_records(header.as_bytes(), origin).err().unwrap();
        assert!(refused.message.contains("20001 columns"), "{}", refused.message);
    }
}

/// Index, line and account id of the users of a service.
fn user_positions(content: &str, service: Service) -> Vec<(u64, u64, String)> {
    let records = records_from(content.as_bytes(), service_origin(service));
    let id = |record: &Record| match &record.account {
        Ok(account) => account.account_id.clone(),
        Err(_) => "?".to_owned(),
    };
    let shape = |record: &Record| (record.index, record.line, id(record));
    records.iter().map(shape).collect()
}

#[test]
fn users_are_found_in_a_larger_object() {
    let realm = r#"{
  "realm": "acme",
  "clients": [{ "users": [5] }],
  "users": [
    { "id": "a" },
    { "id": "b", "users": ["c"] }
  ],
  "federatedUsers" : [ { "id": "f:ldap:d" } ],
  "enabled": true
}
"#;
    let two = owned_positions(&[(1, 5, "a"), (2, 6, "b"), (3, 8, "?")]);
    assert_eq!(user_positions(realm, Service::Keycloak), two);
    // The users are on one line, in an array of realms, or in concatenated pages.
    let line = r#"[{"realm":"a","users":[{"id":"a"}]},{"users":[]},{"id":"b"}]"#;
    assert_eq!(
        user_positions(line, Service::Keycloak),
        owned_positions(&[(1, 1, "a"), (2, 1, "b")])
    );
    let pages = "{\"Users\":[{\"Username\":\"a\",\"sub\":\"a\"}]}\n{\"Users\":[{\"sub\":\"b\"}]}\n";
    assert_eq!(
        user_positions(pages, Service::Cognito),
        owned_positions(&[(1, 1, "a"), (2, 2, "b")])
    );
    // One user per line keeps its line number.
    let lines = "{\"user_id\":\"a\"}\n\nnonsense\n{\"user_id\":\"b\"}\n";
    assert_eq!(
        user_positions(lines, Service::Auth0),
        owned_positions(&[(1, 1, "a"), (3, 3, "?"), (4, 4, "b")])
    );
}

#[test]
fn an_empty_file_has_no_accounts_whatever_its_format() {
    let any = Origin::Table(Arc::default());
    for origin in [Origin::Holdfast, service_origin(Service::Auth0), any] {
        for text in ["", "\r\n \n"] {
            assert!(
                records_from(text.as_bytes(), origin.clone()).is_empty(),
                "{origin:?}"
            );
        }
    }
}

#[test]
fn the_second_header_of_joined_tables_is_skipped() {
    let joined = "account_id,email\na,a@b.example\naccount_id,email\nb,b@b.example\n";
    assert_eq!(
        positions_and_ids(joined),
        owned_positions(&[(2, 2, "a"), (4, 4, "b")])
    );
    let joined = "email,cognito:username\na@b.example,a\nemail,cognito:username\nb@b.example,b\n";
    assert_eq!(
        records_from(joined.as_bytes(), service_origin(Service::Cognito)).len(),
        2
    );
}

#[test]
fn an_object_without_a_user_is_rejected() {
    for text in [
        r#"{"realm":"acme","enabled":true}"#,
        r#"{"error":"invalid_grant"}"#,
        "username,firstName\n,Ann\n",
    ] {
        let records = records_from(text.as_bytes(), service_origin(Service::Keycloak));
        assert_eq!(records.len(), 1, "{text}");
        let why = records[0].account.as_ref().unwrap_err();
        assert!(why.contains("not a user"), "{text}: {why}");
    }
}

#[test]
fn a_truncated_export_is_reported() {
    for text in [
        r#"{"users":[{"id":"a"}"#,
        r#"{"users":[{"id":"a"}]"#,
        r#"{"users":[{"id":"a"}],"cli"#,
    ] {
        let records = records_from(text.as_bytes(), service_origin(Service::Keycloak));
        assert_eq!(records.len(), 2, "{text}");
        let why = records[1].account.as_ref().unwrap_err();
        assert!(why.contains("has no end"), "{text}: {why}");
    }
}

#[test]
fn tables_of_services_and_other_programs_are_read() {
    let table = "\u{feff}Our users\r\n\r\nemail;cognito:username\r\n;\r\nann@example.org;ann\r\n";
    let records = records_from(table.as_bytes(), service_origin(Service::Cognito));
    assert_eq!((records.len(), records[0].line), (1, 5));
    assert_eq!(records[0].account.as_ref().unwrap().identifiers.len(), 2);

    let table = "Kunden 2026\nKundennummer;E-Mail;Plan;Passwort\n7;ann@example.org;gold;$1$c2FsdA$Tc.kgUy2eUQ/y30Ufbspw.\n";
    let mapped = Origin::Table(Arc::default());
    let shown = open_records(table.as_bytes(), mapped.clone())
        .unwrap()
        .column_meanings()
        .unwrap();
    assert!(
        shown
            .columns
            .iter()
            .any(|(_, becomes)| becomes == "attributes.plan"),
        "{shown:?}"
    );
    let mut records = records_from(table.as_bytes(), mapped);
    let Record { account, rest, .. } = records.remove(0);
    let account = account.unwrap();
    assert_eq!((account.account_id.as_str(), account.attributes.len()), ("7", 1));
    assert_eq!((rest.credentials.len(), rest.remarks.len()), (1, 0));
}

#[test]
fn a_file_that_another_program_wrote_is_refused() {
    let pair = |field: &str, column: &str| (field.to_owned(), column.to_owned());
    let mapping = |pairs: &[(String, String)]| Origin::Table(Arc::new(Mapping::new(pairs).unwrap()));
    let cognito = "email,cognito:username\na@b.example,a\n";
    for (text, origin, words) in [
        (
            "{\"localId\":\"a\"}",
            service_origin(Service::Auth0),
            "--from firebase",
        ),
        (cognito, service_origin(Service::Keycloak), "--from cognito"),
        (cognito, mapping(&[]), "--from cognito"),
        ("{\"email\":\"a\"}", mapping(&[]), "leave out --from"),
        (
            cognito,
            mapping(&[pair("email", "Mail")]),
            "its columns are email",
        ),
    ] {
        let refused = open_records(text.as_bytes(), origin).err().unwrap();
        let hint = refused.hint.unwrap();
        assert!(hint.contains(words), "{}: {hint}", refused.message);
    }
    assert!(open_records(cognito.as_bytes(), mapping(&[pair("email", "email")])).is_ok());
}

#[test]
fn a_file_that_ends_before_the_last_page_is_reported() {
    let first = r#"{"Users":[{"sub":"a"}],"PaginationToken":"more"}"#;
    let both = format!(
        "{first}\n{}",
        r#"{"PaginationToken":"","Users":[{"sub":"b"}],"NextToken":null}"#
    );
    for (text, ids) in [
        (first, "a?"),
        (&both, "ab"),
        (r#"{"total":2,"users":[{"sub":"a"}]}"#, "a?"),
        (r#"{"users":[{"sub":"a","total":7}],"total":1}"#, "a"),
    ] {
        let found: String = user_positions(text, Service::Cognito)
            .into_iter()
            .map(|(.., id)| id)
            .collect();
        assert_eq!(found, ids, "{text}");
    }
}

#[test]
fn a_row_of_firebase_whose_cells_have_moved_is_rejected() {
    let row = |id: &str, name: &str, end: &str| {
        format!(
            "{id},{id}@example.org,true,,,{name}{}1601998535000,,,true,{end}\n",
            ",".repeat(18)
        )
    };
    for end in ["", ",", r#"{"a":1,"b":2},"#] {
        for (name, ids) in [
            ("\"A, B\"", "ab"),
            ("A\nB", "??b"),
            ("A,B", "?b"),
            ("A,B,C", "?b"),
            ("A,B,C,D,E", "?b"),
        ] {
            let text = row("a", name, end) + &row("b", "Ben", end);
            let found: String = user_positions(&text, Service::Firebase)
                .into_iter()
                .map(|(.., id)| id)
                .collect();
            assert_eq!(found, ids, "{text}");
        }
    }
}

#[test]
fn a_short_or_long_row_is_rejected_if_it_may_have_lost_a_bar() {
    for (text, accepted) in [
        ("email,name,blocked\na@b.example,Ann\n", false),
        ("email,name,ban_reason\na@b.example,Ann\n", false),
        ("name,email,plan\nAnn\n", false),
        (
            "email,name,city,blocked,plan\na@b.example,Lee, Ann,,true,\n",
            false,
        ),
        ("email,name\na@b.example,Ann,\n", true),
        ("email,name,plan\na@b.example,Ann\n", true),
    ] {
        let records = records_from(text.as_bytes(), Origin::Table(Arc::default()));
        assert_eq!(records[0].account.is_ok(), accepted, "{text}");
    }
}

#[test]
fn two_stray_quotation_marks_swallow_no_user() {
    let read = |rows: &str| {
        let table = format!("id,email,name,plan\n{rows}\n");
        records_from(table.as_bytes(), Origin::Table(Arc::default()))
            .remove(0)
            .account
    };
    for rows in [
        "a,a@x.org,\"Ann,gold\nb,b@x.org,Ben\",free",
        "1,,\"Ann,gold\n2,,Ben\",free",
        "a,a@x.org,\"Ann\n$1$c2FsdA$Tc.kgUy2eUQ/y30Ufbspw.,Ben\",free",
    ] {
        let why = read(rows).unwrap_err();
        assert!(why.starts_with("line 3 looks like another user"), "{rows}: {why}");
    }
    read("1,a@x.org,Ann,\"Main Street 1\nSpringfield, IL, 62701, USA\"").unwrap();
}

#[test]
fn two_stray_quotation_marks_swallow_no_account_of_holdfasts_own_table() {
    let read = |rows: &str| {
        let table = format!("id,email,attributes.note\n{rows}\n");
        records(table.as_bytes()).remove(0).account
    };
    let why = read("a,a@x.org,\"tall\nb,b@x.org,short\nc,c@x.org,6 ft 2\"").unwrap_err();
    assert!(why.starts_with("line 3 looks like another user"), "{why}");
    read("a,a@x.org,\"Main Street 1\nSpringfield, IL, 62701, USA\"").unwrap();
}

#[test]
fn a_dump_in_json_leads_to_the_table_of_its_program() {
    let mut mapping = Mapping::default();
    mapping.program = crate::providers::PROGRAMS
        .iter()
        .find(|program| program.name == "django");
    let refused = open_records(br#"[{"model":"auth.user"}]"#, Origin::Table(Arc::new(mapping)));
    let hint = refused.err().unwrap().hint.unwrap();
    assert!(hint.contains("as CSV") && hint.contains("auth_user"), "{hint}");
}

#[test]
fn a_password_may_follow_an_address_of_two_lines() {
    let table = "email,address,password\na@x.org,\"1 Main Street\nSpringfield, IL\",$1$c2FsdA$Tc.kgUy2eUQ/y30Ufbspw.\n";
    let records = records_from(table.as_bytes(), Origin::Table(Arc::default()));
    assert_eq!(records[0].rest.credentials.len(), 1, "{:?}", records[0].account);
}
