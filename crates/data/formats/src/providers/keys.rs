//! Decides which keys of the JSON objects inside a column may appear in messages and mapping files.
//!
//! A key can be a secret, as in `{"devices":{"TOKEN":true}}`, and its form does not always reveal
//! that. But many users have the name of a field, and only one has a token. So a rare key is shown
//! only if this program knows all its words.

use std::collections::HashMap;

use super::{guess, names, suspect};

/// The path suffix of the catch-all column, for an object's keys without a column of their own.
pub(super) const CATCH_ALL_COLUMN_SUFFIX: &str = ".*";

/// The number of rows in which a key must occur to count as common. It is well above 2, because a
/// join may repeat one user's secret key in several rows.
const ROWS_FOR_COMMON_KEY_MIN: u64 = 10;

/// Words that are usual in field names. They are known in addition to the names in `guess`.
const COMMON_FIELD_NAME_WORDS: &str = "access account address admin age api app assigned at auth avatar ban bio birth birthday city code codes \
    company count country created data date email end expires first gender group groups has hash id identity in is \
    issuer key keys label language last locale login metadata middle name nickname note number password phone picture plan \
    postal primary profile provider providers reason refresh region reset role roles secret session sessions \
    settings sign start state street sub subject tags team theme tier time title token tokens type until updated url user \
    username value verification verified website zip";

/// For each JSON key, the number of rows that have it, and the number of the last such row.
#[derive(Default)]
pub(super) struct RowCountsByJsonKey(HashMap<String, (u64, u64)>);

/// The JSON keys in `path` after its first `start` bytes, each with the path of the object that
/// contains it.
fn nested_keys(path: &str, start: usize) -> impl Iterator<Item = (&str, &str)> {
    let dots = path.match_indices('.').filter(move |(at, _)| *at >= start);
    dots.filter_map(|(at, _)| Some((&path[..at], path[at + 1..].split(['.', '[']).next()?)))
}

impl RowCountsByJsonKey {
    /// Counts row number `row` (from 1) for each JSON key in `path` after its first `start` bytes.
    pub(super) fn add(&mut self, path: &str, start: usize, row: u64) {
        for (_, key) in nested_keys(path, start) {
            let (rows, last) = self.0.entry(key.to_lowercase()).or_default();
            *rows += u64::from(std::mem::replace(last, row) != row);
        }
    }

    /// The part of `path` before the first key that must not be shown, because it may be a secret.
    /// The first `start` bytes are not examined.
    pub(super) fn path_before_possibly_secret_key<'p>(&self, path: &'p str, start: usize) -> Option<&'p str> {
        let is_common = |key: &str| {
            self.0
                .get(&key.to_lowercase())
                .is_some_and(|(rows, _)| *rows >= ROWS_FOR_COMMON_KEY_MIN)
        };
        let is_shown =
            |key: &str| is_known_field_name(key) || (is_common(key) && !suspect::looks_like_token(key));
        nested_keys(path, start)
            .find(|(_, key)| !is_shown(key))
            .map(|(outer, _)| outer)
    }
}

fn is_known_field_name(key: &str) -> bool {
    let is_listed = |word: &str| COMMON_FIELD_NAME_WORDS.split(' ').any(|listed| listed == word);
    guess::is_known_column_name(key) || names::to_snake_case(key).split('_').all(is_listed)
}

/// The part of a path before its first key that looks like a secret token. This is for messages
/// about a single row, where keys cannot be judged by their frequency.
pub(super) fn truncate_at_token_like_key(path: &str) -> &str {
    nested_keys(path, 0)
        .find(|(_, key)| suspect::looks_like_token(key))
        .map_or(path, |(outer, _)| outer)
}
