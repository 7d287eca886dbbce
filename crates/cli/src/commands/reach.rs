//! Reports which kinds of session a command has ended, and which it could not end.

use holdfast_client::{ClientError, v1};
use holdfast_text::shell_quote;
use holdfast_types::SessionStampScope;
use serde_json::{Value, json};

/// The note that explains what happens to sessions that are stored outside Holdfast.
pub(crate) const SESSION_STAMP_NOTE: &str = "a new session stamp ends the sessions of Keycloak, and of others that compare it; \
     access tokens and mailed links of Keycloak work until they expire";

/// The account or realm whose sessions a command ends.
#[derive(Clone, Copy)]
pub(crate) enum SessionOwner<'a> {
    /// The account with this resource name.
    Account(&'a str),
    /// The realm with this resource name.
    Realm(&'a str),
}

impl SessionOwner<'_> {
    /// The command line that deletes this owner's items in a collection.
    fn delete_command(self, collection: &str) -> String {
        match self {
            SessionOwner::Account(name) => {
                format!("holdfast item delete {} {collection} --all", shell_quote(name))
            }
            SessionOwner::Realm(name) => {
                let realm = name.strip_prefix("realms/").unwrap_or(name);
                format!("holdfast collection empty {collection} --confirm {collection} --realm {realm}")
            }
        }
    }

    /// The collections in which sessions were and were not ended, as JSON.
    pub(crate) fn collections_json(self, reach: &SessionStampScope) -> Value {
        let unreached = reach.unreached.iter();
        let unreached =
            unreached.map(|name| json!({ "collection": name, "command": self.delete_command(name) }));
        json!({ "reached": reach.reached, "not_reached": Vec::from_iter(unreached) })
    }

    /// A line for each collection that is not declared with `--sessions`. Sessions stored there
    /// cannot be ended automatically.
    pub(crate) fn unended_session_lines(self, reach: &SessionStampScope) -> Vec<String> {
        let line = |name: &String| {
            format!(
                "not reached: the plain collection {name}; only if it holds sessions or login tokens, \
                 delete them and its other items with `{}`",
                self.delete_command(name)
            )
        };
        reach.unreached.iter().map(line).collect()
    }

    /// The report as text: one line for the collections in which sessions have ended, then the
    /// lines of [`Self::unended_session_lines`].
    pub(crate) fn lines(self, reach: &SessionStampScope) -> Vec<String> {
        let (SessionOwner::Account(name) | SessionOwner::Realm(name)) = self;
        let first = match reach.reached.join(", ").as_str() {
            "" => format!(
                "no stored session of {name} has ended, because no collection is declared with --sessions"
            ),
            names => format!("the sessions of {name} have ended in: {names}"),
        };
        [vec![first], self.unended_session_lines(reach)].concat()
    }

    /// The output of `end-sessions`, as JSON and as text. `reach` lists the affected collections.
    pub(crate) fn end_sessions_report(
        self,
        reach: Option<v1::SessionReach>,
    ) -> Result<(Value, String), ClientError> {
        let reach = reach.ok_or_else(|| {
            let lack =
                "sessions have ended, but the answer does not name the collections that were not reached";
            ClientError::server_too_old(lack)
        })?;
        let reach = SessionStampScope {
            reached: reach.reached_collections,
            unreached: reach.unreached_collections,
        };
        let mut lines = self.lines(&reach);
        lines.push(SESSION_STAMP_NOTE.to_owned());
        Ok((self.collections_json(&reach), lines.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_server_leads_to_no_claim_about_plain_collections() {
        let report = SessionOwner::Account("realms/r/accounts/ann").end_sessions_report(None);
        let error = report.unwrap_err().to_string();
        assert!(error.ends_with("upgrade the servers first"), "{error}");
    }
}
