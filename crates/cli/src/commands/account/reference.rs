//! Parses identifiers on the command line.

use holdfast_client::v1;
use holdfast_formats::json::{kind, kind_name};

/// Parses an identifier such as `email=ada@example.com` or `external:https://id.example=42`.
pub(crate) fn parse_reference(text: &str) -> Result<v1::IdentifierReference, String> {
    let wrong = || format!("`{text}` does not have the form KIND=VALUE, such as email=ada@example.com");
    let (kind_text, rest) = text.split_once([':', '=']).ok_or_else(wrong)?;
    let kind = kind(kind_text)?;
    let has_issuer = text[kind_text.len()..].starts_with(':');
    let parts = match has_issuer {
        true => split_issuer_and_subject(rest),
        false => Ok((String::new(), rest.to_owned())),
    };
    match parts {
        Ok((issuer, value)) if !value.is_empty() && has_issuer == (kind == v1::IdentifierKind::External) => {
            Ok(v1::IdentifierReference {
                kind: kind.into(),
                issuer,
                value,
                ..v1::IdentifierReference::default()
            })
        }
        Err(why) if kind == v1::IdentifierKind::External => Err(why),
        _ => Err(format!(
            "{}; external identifiers have the form external:ISSUER=SUBJECT",
            wrong()
        )),
    }
}

/// Parses the value of an identifier whose kind is already known. Other options need the form
/// `email=ada@example.com`, so users may type it here too. The `email=` prefix is then stripped, so
/// that it does not become part of the value.
pub(super) fn parse_identifier_value(kind: v1::IdentifierKind, text: &str) -> Result<String, String> {
    let Some((prefix, rest)) = text.split_once('=') else {
        return Ok(text.to_owned());
    };
    match holdfast_formats::json::kind(prefix) {
        Ok(named) if named != kind => Err(format!("`{text}` is an identifier of another kind")),
        Ok(_) if rest.is_empty() => Err(format!("`{text}` has no value")),
        Ok(_) => Ok(rest.to_owned()),
        Err(_) => Ok(text.to_owned()),
    }
}

/// Parses the value that replaces an identifier: the value alone, or the whole identifier with the
/// same kind and issuer.
pub(super) fn parse_replacement_value(old: &v1::IdentifierReference, text: &str) -> Result<String, String> {
    if old.kind() != v1::IdentifierKind::External {
        return parse_identifier_value(old.kind(), text);
    }
    // A subject may contain any characters, so only the complete prefix is removed.
    let same = text.strip_prefix(&format!("external:{}=", old.issuer));
    Ok(same
        .filter(|subject| !subject.is_empty())
        .unwrap_or(text)
        .to_owned())
}

/// Formats an identifier in the syntax that [`parse_reference()`] parses.
pub(super) fn reference_text(identifier: &v1::IdentifierReference) -> String {
    let kind = kind_name(identifier.kind());
    match identifier.issuer.as_str() {
        "" => format!("{kind}={}", identifier.value),
        issuer => format!("{kind}:{issuer}={}", identifier.value),
    }
}

/// Splits `ISSUER=SUBJECT` at the first `=` that is not part of the issuer's query string. Google's
/// issuers look like `https://accounts.google.com/o/saml2?idpid=C01abc`.
pub(super) fn split_issuer_and_subject(text: &str) -> Result<(String, String), String> {
    let first = text.find('=').unwrap_or_default();
    let cut = match text[..first].find('?') {
        None => first,
        Some(mark) => find_query_string_end(text, mark + 1).ok_or_else(|| {
            format!(
                "`{text}` ends with the query string of the issuer; add the subject after it, as in \
                 {text}=42"
            )
        })?,
    };
    match (&text[..cut], text.get(cut + 1..)) {
        (issuer, Some(subject)) if !issuer.is_empty() && !subject.is_empty() => {
            Ok((issuer.to_owned(), subject.to_owned()))
        }
        _ => Err(format!(
            "`{text}` does not have the form ISSUER=SUBJECT, such as https://id.example=42"
        )),
    }
}

/// Position of the `=` after the query string that begins at `from`. That is the first `=` after a
/// parameter that already has its own `=`.
fn find_query_string_end(text: &str, from: usize) -> Option<usize> {
    let value = from + text[from..].find('=')? + 1;
    let end = value + text[value..].find(['=', '&'])?;
    match text[end..].starts_with('=') {
        true => Some(end),
        false => find_query_string_end(text, end + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_have_the_form_kind_and_value() {
        let email = parse_reference("email=ada@example.com").unwrap();
        assert_eq!(
            (email.kind(), email.value.as_str()),
            (v1::IdentifierKind::Email, "ada@example.com")
        );
        let external = parse_reference("external:https://id.example=a=b").unwrap();
        assert_eq!(
            (external.issuer.as_str(), external.value.as_str()),
            ("https://id.example", "a=b")
        );
        for identifier in [email, external] {
            assert_eq!(parse_reference(&reference_text(&identifier)), Ok(identifier));
        }
        for bad in [
            "email",
            "email=",
            "fax=1",
            "external=1",
            "email:x=1",
            "external:x",
            "external:x=",
        ] {
            assert!(parse_reference(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_value_may_repeat_its_kind() {
        for (old, new, expected) in [
            ("email=a@example.com", "b@example.com", Some("b@example.com")),
            (
                "email=a@example.com",
                "email=b@example.com",
                Some("b@example.com"),
            ),
            ("email=a@example.com", "a=b@example.com", Some("a=b@example.com")),
            ("email=a@example.com", "phone=+41446681800", None),
            ("email=a@example.com", "email=", None),
            ("username=ann", "USERNAME=ben", Some("ben")),
            ("username=ann", "email=ben", None),
            (
                "external:https://id.example=1",
                "external:https://id.example=2",
                Some("2"),
            ),
            ("external:https://id.example=1", "uid=2", Some("uid=2")),
        ] {
            let found = parse_replacement_value(&parse_reference(old).unwrap(), new).ok();
            assert_eq!(found.as_deref(), expected, "{old} {new}");
        }
    }

    #[test]
    fn an_issuer_may_contain_a_query_string() {
        for (issuer, subject) in [
            ("https://accounts.google.com/o/saml2?idpid=C01abc", "4711"),
            ("https://accounts.google.com/o/saml2?idpid=C01abc&x=1", "q/a+b=="),
            ("https://id.example", "4711"),
            ("https://id.example", "a?b=c"),
        ] {
            let text = format!("{issuer}={subject}");
            assert_eq!(
                split_issuer_and_subject(&text),
                Ok((issuer.into(), subject.into())),
                "{text}"
            );
        }
        for bad in ["", "=", "issuer", "=subject", "issuer="] {
            assert!(split_issuer_and_subject(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_value_in_the_query_string_of_an_issuer_is_not_the_subject() {
        for issuer in [
            "https://accounts.google.com/o/saml2?idpid=C01abc",
            "https://accounts.google.com/o/saml2?idpid=C01abc&x=1",
        ] {
            let why = split_issuer_and_subject(issuer).unwrap_err();
            assert!(why.contains("add the subject"), "{why}");
            assert_eq!(parse_reference(&format!("external:{issuer}")), Err(why));
        }
    }
}
