//! Writes accounts as a table in the format of RFC 4180.

use holdfast_wire::v1;
use v1::attribute::Value;

use super::columns::Columns;
use crate::table::{Column, cell};

/// A table with one row per account below the names of its columns.
pub(super) struct Csv {
    pub(super) columns: Columns,
    /// Encoded text that has not been returned to the caller yet.
    text: Vec<u8>,
}

impl Csv {
    pub(super) fn new(columns: Columns) -> csv::Result<Self> {
        let mut text = Vec::new();
        let names: Vec<String> = columns.columns.iter().map(Column::name).collect();
        write_rows(&mut text, [names])?;
        Ok(Csv { columns, text })
    }

    /// Adds accounts. Returns the next part of the file.
    pub(super) fn add(&mut self, accounts: &[v1::Account]) -> csv::Result<Vec<u8>> {
        let columns = &mut self.columns;
        let rows = accounts.iter().map(|account| {
            let row = columns.row_values(account);
            columns
                .columns
                .iter()
                .zip(row)
                .map(format_cell)
                .collect::<Vec<_>>()
        });
        write_rows(&mut self.text, rows)?;
        Ok(self.take_output())
    }

    /// Returns the bytes that have not been returned yet.
    pub(super) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.text)
    }
}

fn format_cell((column, value): (&Column, Option<Value>)) -> String {
    match value {
        None => String::new(),
        // Only an attribute's empty list is written out. In other columns, an empty list becomes an
        // empty cell.
        Some(Value::StringListValue(list))
            if list.values.is_empty() && !matches!(column, Column::Attribute(..)) =>
        {
            String::new()
        }
        Some(value) => cell::format(&value),
    }
}

fn write_rows(text: &mut Vec<u8>, rows: impl IntoIterator<Item = Vec<String>>) -> csv::Result<()> {
    let mut writer = csv::WriterBuilder::new()
        .terminator(csv::Terminator::CRLF)
        .from_writer(text);
    for row in rows {
        writer.write_record(row)?;
    }
    writer.flush()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::columns::tests::{account, columns};
    use super::*;
    use crate::json::ServerFields;
    use crate::read::Records;

    /// The accounts that an import reads from a file.
    fn imported(file: &[u8]) -> Vec<(String, v1::Account)> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("accounts.csv");
        std::fs::write(&path, file).unwrap();
        let mut records = Records::open(&path, None).unwrap();
        let mut accounts = Vec::new();
        while let Some(record) = records.next_record().unwrap() {
            let account = record.account.unwrap();
            let id = account.account_id.clone();
            accounts.push((id, account.into_account(ServerFields::State).unwrap()));
        }
        accounts
    }

    #[test]
    fn a_table_follows_rfc_4180() {
        let mut csv = Csv::new(columns(
            "account_id,display_name,phone,phones,usernames,attributes.n:int64",
        ))
        .unwrap();
        let accounts = [
            account(r#"{"n":-5}"#),
            v1::Account {
                account_id: "a\"b".to_owned(),
                display_name: "=1+1,\r\n".to_owned(),
                ..v1::Account::default()
            },
        ];
        let text = String::from_utf8(csv.add(&accounts).unwrap()).unwrap();
        assert_eq!(
            text,
            "account_id,display_name,phone,phones,usernames,attributes.n:int64\r\n\
             zoe,Zoë,'+44 20 7946 0018,'+44 20 7946 0018,,-5\r\n\
             \"a\"\"b\",\"'=1+1,\r\n\",,,,\r\n"
        );
        assert!(csv.take_output().is_empty());
    }

    #[test]
    fn an_import_reads_the_same_account() {
        let attributes = r#"{"n":-5,"d":{"double":-1e300},"yes":true,"raw":{"bytes":"+/8="},"empty":[],
                             "at":{"timestamp":"9999-12-31T23:59:59.999999999Z"}}"#;
        let original = account(attributes);
        let columns = columns(
            "account_id,state,restriction_ends,restrictions,display_name,email,emails,email_verified,phone,\
             external:https://id.example,labels.team,revision,create_time,attributes.n:int64,attributes.d:double,\
             attributes.yes:bool,attributes.raw:bytes,attributes.empty:string_list,attributes.at:timestamp",
        );
        let mut csv = Csv::new(columns).unwrap();
        let file = csv.add(std::slice::from_ref(&original)).unwrap();
        let (id, read) = imported(&file).remove(0);
        assert_eq!((id.as_str(), read.state), ("zoe", original.state));
        assert_eq!(read.attributes, original.attributes);
        assert_eq!(
            (&read.display_name, &read.labels),
            (&original.display_name, &original.labels)
        );
        assert_eq!(read.restrictions, original.restrictions);
        let identifiers: Vec<_> = read
            .identifiers
            .iter()
            .map(|one| (one.value.as_str(), one.verification.is_some()))
            .collect();
        let expected = [
            ("c@d.example", true),
            ("+44 20 7946 0018", false),
            ("4711", false),
            ("a@b.example", false),
        ];
        assert_eq!(identifiers, expected);
    }

    #[test]
    fn an_import_reads_the_same_text() {
        let texts = [
            "=1+1",
            "+4930123456",
            "-5",
            "@SUM(A1)",
            "\t=x",
            "\rx",
            " x",
            "",
            "'",
            "'=x",
            "'t Hooft",
            "\"",
            "a,b;c|d",
            "\"a\"\r\n\"b\"",
            "#N/A",
            "####",
            "4.9E+11",
            "=\"1\"",
            "[1]",
            "[\"a\"]",
            "null",
            "true",
            "👩‍👩‍👧‍👦",
            "\\",
        ];
        let accounts = texts.map(|text| account(&json!({ "text": text, "list": [text, text] }).to_string()));
        let columns = columns("account_id,attributes.text,attributes.list:string_list");
        let mut csv = Csv::new(columns).unwrap();
        let read = imported(&csv.add(&accounts).unwrap());
        assert_eq!(read.len(), accounts.len());
        for ((_, read), original) in read.iter().zip(&accounts) {
            assert_eq!(read.attributes, original.attributes);
        }
    }

    #[test]
    fn a_table_without_accounts_has_its_header() {
        let mut csv = Csv::new(columns("email,attributes.country")).unwrap();
        assert_eq!(csv.take_output(), b"email,attributes.country\r\n");
    }
}
