//! The column `restriction_ends` of a table. It lists each restriction that expires, as its code
//! and its expiry time: `fraud=2026-01-31T12:00:00Z`.

use holdfast_wire::v1;

use crate::json::{RestrictionJson, time, time_text};

/// Formats the restrictions that expire as `code=time`.
pub(crate) fn format_expiry_times(restrictions: &[v1::Restriction]) -> Vec<String> {
    let item = |one: &v1::Restriction| Some(format!("{}={}", one.code, time_text(one.expire_time?)));
    restrictions.iter().filter_map(item).collect()
}

/// Sets the expiry times of `restrictions` from the column's `code=time` entries.
pub(crate) fn apply_expiry_times(
    restrictions: &mut [RestrictionJson],
    items: &[String],
) -> Result<(), String> {
    for item in items {
        let (code, end) = item.split_once('=').ok_or_else(|| {
            format!("`{item}` is not a restriction with its end, such as fraud=2026-01-31T12:00:00Z")
        })?;
        let (code, end) = (code.trim(), end.trim());
        time(end)?;
        let restriction = restrictions.iter_mut().find(|one| one.code == code);
        let restriction = restriction.ok_or_else(|| {
            format!("`{code}` has an end, but is not in the column restrictions; add it there")
        })?;
        restriction.expire_time = Some(end.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_restrictions_that_end_are_items() {
        let restriction = |code: &str, end: Option<&str>| v1::Restriction {
            code: code.to_owned(),
            expire_time: end.map(|end| time(end).unwrap()),
            ..v1::Restriction::default()
        };
        let restrictions = [
            restriction("fraud", None),
            restriction("login_failures", Some("2026-02-01T12:00:00.5Z")),
        ];
        let items = format_expiry_times(&restrictions);
        assert_eq!(items, ["login_failures=2026-02-01T12:00:00.5Z"]);

        let mut read = ["fraud", "login_failures"].map(RestrictionJson::new);
        apply_expiry_times(&mut read, &items).unwrap();
        assert_eq!(read, restrictions.map(RestrictionJson::from));
    }

    #[test]
    fn an_end_needs_its_restriction_and_a_time() {
        for (item, words) in [
            ("2026-02-01T12:00:00Z", "is not a restriction with its end"),
            ("fraud=tomorrow", "`tomorrow` is not a time"),
            ("spam=2026-02-01T12:00:00Z", "`spam` has an end, but is not in"),
        ] {
            let mut read = [RestrictionJson::new("fraud")];
            let why = apply_expiry_times(&mut read, &[item.to_owned()]).unwrap_err();
            assert!(why.contains(words), "{item}: {why}");
        }
    }
}
