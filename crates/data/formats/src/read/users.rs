//! Finds the users in a larger JSON object. Keycloak, Firebase and Cognito write one object with a
//! list of users, which may follow many other fields.

use crate::providers::Origin;
use crate::text::RECORD_BYTES_MAX;
use crate::text::split::{PositionInRecord, Splitter};

/// The names of fields with a list of users.
const USER_LIST_FIELDS: [&[u8]; 3] = [b"users", b"Users", b"federatedUsers"];
/// The names of the fields with a pagination token.
const PAGE_TOKEN_FIELDS: [&str; 4] = ["PaginationToken", "NextToken", "nextPageToken", "pageToken"];
/// The most bytes of a field's name that the scanner keeps. No list of users has a longer name.
const NAME_BYTES_MAX: usize = 256;

/// The pagination fields of a JSON object, which show whether more users follow.
#[derive(Default)]
pub(super) struct PaginationFields {
    /// The name of the field that has a token for the next page.
    token: Option<&'static str>,
    /// The number of users on all pages, as Auth0 states it.
    total: u64,
}

impl PaginationFields {
    /// Merges the pagination fields from another part of the same object.
    pub(super) fn add(&mut self, other: &PaginationFields) {
        self.token = self.token.or(other.token);
        self.total = self.total.max(other.total);
    }

    /// The name of the field that shows that more users exist than were `found`.
    pub(super) fn field_indicating_more_pages(&self, found: u64) -> Option<&'static str> {
        self.token.or((self.total > found).then_some("total"))
    }
}

/// Scans a JSON object up to the next list of users, or to its end.
#[derive(Default)]
pub(super) struct UserListScanner {
    /// The field that `--users-in` names. `None`: any of `USER_LIST_FIELDS`.
    list: Option<String>,
    depth: usize,
    in_text: bool,
    escaped: bool,
    /// The latest top-level string of the object, which may be the name of a field.
    name: Vec<u8>,
    /// The name of the top-level field whose value is being read.
    field: Vec<u8>,
    pub(super) paging: PaginationFields,
    /// Whether the scanner has stopped at the start of a list of users.
    pub(super) found: bool,
}

impl UserListScanner {
    /// Makes the scanner search for the list that `--users-in` names.
    pub(super) fn for_origin(mut self, origin: &Origin) -> Self {
        self.list = origin.mapping().and_then(|mapping| mapping.users_in.clone());
        self
    }

    fn is_at_user_list(&self) -> bool {
        match &self.list {
            Some(list) => list.as_bytes() == self.field,
            None => USER_LIST_FIELDS.contains(&self.field.as_slice()),
        }
    }

    /// A scanner that continues inside the object, after a list.
    pub(super) fn resume_inside_object() -> Self {
        UserListScanner {
            depth: 1,
            ..UserListScanner::default()
        }
    }
}

impl Splitter for UserListScanner {
    fn classify_byte(&mut self, byte: u8) -> PositionInRecord {
        if self.in_text {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => self.in_text = false,
                _ => {}
            }
            if self.in_text && self.depth == 1 && self.name.len() < NAME_BYTES_MAX {
                self.name.push(byte);
                let token = PAGE_TOKEN_FIELDS
                    .into_iter()
                    .find(|token| token.as_bytes() == self.field);
                self.paging.token = self.paging.token.or(token);
            }
            return PositionInRecord::Inside;
        }
        match byte {
            b'"' => {
                self.in_text = true;
                self.name.clear();
            }
            b':' if self.depth == 1 => self.field.clone_from(&self.name),
            b',' if self.depth == 1 => self.field.clear(),
            b'0'..=b'9' if self.depth == 1 && self.field == b"total" => {
                let tens = self.paging.total.saturating_mul(10);
                self.paging.total = tens.saturating_add((byte - b'0').into());
            }
            b'[' if self.depth == 1 && self.is_at_user_list() => {
                self.found = true;
                return PositionInRecord::Last;
            }
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                if self.depth == 0 {
                    return PositionInRecord::Last;
                }
            }
            _ => {}
        }
        PositionInRecord::Inside
    }
}

/// Whether the first line of a text begins an object with a list of users. Then the text is not one
/// user per line.
pub(super) fn first_line_has_user_list(head: &[u8], origin: &Origin) -> bool {
    let begin = head.iter().position(|byte| *byte == b'{').unwrap_or(head.len());
    let line = head[begin..]
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    let mut seek = UserListScanner::default().for_origin(origin);
    let end = seek.find_end(line);
    seek.found || (end.is_none() && line.len() > RECORD_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_users_is_found_only_at_the_top() {
        for (text, found, length) in [
            (r#"{"realm":"a","users":[{"id":1}]}"#, true, 22),
            (r#"{"a":{"users":[1]},"b":["users"],"c":"users"} "#, false, 45),
            (r#"{"users":null,"Users" : [ ]}"#, true, 25),
            (r#"{"us\"ers":[1]}"#, false, 15),
        ] {
            let mut seek = UserListScanner::default();
            assert_eq!(seek.find_end(text.as_bytes()), Some(length), "{text}");
            assert_eq!(seek.found, found, "{text}");
            assert_eq!(
                first_line_has_user_list(text.as_bytes(), &Origin::Holdfast),
                found
            );
        }
        let mut seek = UserListScanner::resume_inside_object();
        assert_eq!(seek.find_end(br#","clients":[],"federatedUsers":["#), Some(32));
        assert!(seek.found);
    }

    #[test]
    fn a_very_long_line_is_searched_for_users() {
        let mut line = br#"{"clients":""#.to_vec();
        line.resize(RECORD_BYTES_MAX + 1, b'x');
        assert!(first_line_has_user_list(&line, &Origin::Holdfast));
        assert!(!first_line_has_user_list(
            b"nonsense\n{\"a\":1}",
            &Origin::Holdfast
        ));
    }
}
