//! Puts the values of cells into an account.

use serde_json::json;

use super::Column;
use crate::json::{AccountJson, AttributeForm, IdentifierJson, RestrictionJson};
use crate::table::cell;

impl Column {
    /// Sets the field that the column stands for.
    pub(crate) fn set(&self, account: &mut AccountJson, text: String) -> Result<(), String> {
        match self {
            Column::AccountId => account.account_id = text,
            Column::State => account.state = text,
            Column::DisplayName => account.display_name = text,
            Column::Locale => account.locale = text,
            Column::TimeZone => account.time_zone = text,
            Column::Identifier(kind, issuer) => account.identifiers.push(new_identifier(kind, issuer, text)),
            Column::Attribute(name, of_type) => {
                account
                    .attributes
                    .insert(name.clone(), parse_attribute(&text, of_type)?);
            }
            Column::Label(label) => {
                account.labels.insert(label.clone(), text);
            }
            Column::Restrictions => {
                let codes = text.split([' ', ',', ';']).filter(|code| !code.is_empty());
                account.restrictions.extend(codes.map(RestrictionJson::new));
            }
            Column::Time("create_time") => account.create_time = Some(text),
            Column::Time("delete_time") => account.delete_time = Some(text),
            Column::Time("purge_time") => account.purge_time = Some(text),
            // The revision is used only to detect a stale row. 0 means unknown.
            Column::Revision => account.revision = text.parse().unwrap_or(0),
            // `update_time` is ignored, because every import sets it. The caller handles the other
            // columns.
            Column::Time(_)
            | Column::Verified(_)
            | Column::Identifiers(_)
            | Column::RestrictionEnds
            | Column::Nameless => {}
        }
        Ok(())
    }
}

fn new_identifier(kind: &str, issuer: &str, value: String) -> IdentifierJson {
    IdentifierJson {
        kind: kind.to_owned(),
        issuer: issuer.to_owned(),
        value,
        ..IdentifierJson::default()
    }
}

/// Converts the value of an attribute to the type of its column.
fn parse_attribute(text: &str, of_type: &str) -> Result<AttributeForm, String> {
    let value = match of_type {
        "int64" | "double" => {
            // Only JSON's notation is accepted, because `1,5` and `1.234` mean different numbers in
            // different countries.
            let number = serde_json::from_str::<serde_json::Number>(text);
            number.map_err(|_| format!("`{text}` is not a number such as 12 or 1.5"))?;
            let number = if of_type == "int64" {
                parse_integer(text)?
            } else {
                text.to_owned()
            };
            return AttributeForm::from_argument(&format!("{{\"{of_type}\":{number}}}"));
        }
        "bytes" | "timestamp" => json!({ of_type: text }),
        "string_list" => json!(cell::parse_list(text)?),
        "bool" => json!(cell::parse_bool(text)?),
        _ => json!(text),
    };
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Converts a whole number that a spreadsheet saved as `12.0` or `1.2E+01`, if it has all its
/// digits.
fn parse_integer(text: &str) -> Result<String, String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent: i64 = exponent.parse().unwrap_or(i64::MAX);
    let surplus = (after.len() as i64).saturating_sub(exponent);
    let digits = format!("{before}{after}");
    let kept = usize::try_from(surplus)
        .ok()
        .and_then(|surplus| digits.len().checked_sub(surplus));
    match kept.map(|kept| digits.split_at(kept)) {
        Some((kept, zeros)) if zeros.bytes().all(|digit| digit == b'0') => Ok(kept.to_owned()),
        Some(_) => Err(format!("`{text}` is not a whole number")),
        None => Err(format!(
            "`{text}` is a number whose last digits are missing; format the column as a number without \
             decimals"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_number_keeps_its_digits_or_is_refused() {
        for (text, number) in [
            ("12", "12"),
            ("12.0", "12"),
            ("1.2E+01", "12"),
            ("-7E+00", "-7"),
            ("120e-1", "12"),
        ] {
            assert_eq!(parse_integer(text).as_deref(), Ok(number), "{text}");
        }
        for text in ["1.5", "1E+03", "4.9E+11", "1e-400", "1e-9223372036854775808"] {
            assert!(parse_integer(text).is_err(), "{text}");
        }
    }
}
