//! Replaces the characters that the source database's encoding cannot represent.
//!
//! PostgreSQL refuses a whole argument because of one character, so one user's name could stop all
//! changes. The comparison names the accounts whose characters were replaced.

use std::collections::HashMap;

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::RetryableResult;

/// Caches, for each character, whether the source's encoding has it.
#[derive(Default)]
pub(crate) struct EncodingSupport(HashMap<char, bool>);

/// The name of the source database's encoding. `None` if it can represent all characters.
pub(crate) async fn restrictive_encoding_name(db: &Client) -> RetryableResult<Option<String>> {
    let name: String = db.query_one("SHOW server_encoding", &[]).await?.get(0);
    Ok((!["UTF8", "SQL_ASCII"].contains(&name.as_str())).then_some(name))
}

impl EncodingSupport {
    /// Replaces the characters that the encoding lacks with `?`. Probing them causes errors, so the
    /// connection must not be in a transaction.
    pub(crate) async fn replace_unsupported(&mut self, db: &Client, text: &str) -> RetryableResult<String> {
        let mut fitting = String::with_capacity(text.len());
        for one in text.chars() {
            fitting.push(if one.is_ascii() || self.supports_char(db, one).await? {
                one
            } else {
                '?'
            });
        }
        Ok(fitting)
    }

    async fn supports_char(&mut self, db: &Client, one: char) -> RetryableResult<bool> {
        if let Some(known) = self.0.get(&one) {
            return Ok(*known);
        }
        let has = match db.execute("SELECT $1::text", &[&one.to_string()]).await {
            Err(error) if error.code() == Some(&SqlState::UNTRANSLATABLE_CHARACTER) => false,
            answer => answer.map(|_| true)?,
        };
        self.0.insert(one, has);
        Ok(has)
    }
}

/// Replaces the NUL characters in a JSON text, because `jsonb` refuses them in any encoding.
pub(crate) fn replace_nul_in_json(json: &str) -> String {
    let parts = json.split(r"\\").map(|part| part.replace(r"\u0000", "\u{fffd}"));
    parts.collect::<Vec<_>>().join(r"\\")
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_real_nul_is_replaced() {
        let json = serde_json::to_string("\0 \\u0000 \\\0").unwrap();
        let text: String = serde_json::from_str(&super::replace_nul_in_json(&json)).unwrap();
        assert_eq!(text, "\u{fffd} \\u0000 \\\u{fffd}");
    }
}
