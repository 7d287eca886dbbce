//! `holdfast collection …`

mod empty;

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use holdfast_client::v1;
use holdfast_wire::convert::time;

use crate::commands::access::{parse_role, role_names};
use crate::commands::realm::show::duration_text;
use crate::commands::realm::{change_rules, fetch_realm, rules};
use crate::terminal::args::{AuditArgs, Global, duration_with_unit};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Declare the collections of items.
#[derive(Debug, Subcommand)]
pub(crate) enum Collection {
    /// List the collections of the realm.
    List,
    Set(Set),
    Empty(empty::Empty),
    Drop(Remove),
}

/// Declare a collection, or change its rules. Rules that are not named stay as they are.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the collection: lower-case letters, digits, _ and -.
    name: String,
    /// The roles that may read the collection [initially: application,login].
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', value_parser = parse_role)]
    read_roles: Vec<v1::Role>,
    /// The roles that may write to the collection [initially: application,login; but only login
    /// may store or change a session].
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', value_parser = parse_role)]
    write_roles: Vec<v1::Role>,
    /// Only these callers may use the collection, besides operators. `*`: all that have one of the
    /// roles.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    callers: Vec<String>,
    /// Maximum size of a value [initially: 65536].
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..))]
    value_bytes_max: Option<u32>,
    /// Maximum number of items per account, or for the realm [initially: 10000, or 1000000000].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    items_max: Option<u64>,
    /// Items without an expiry of their own expire after this time, such as 30d. 0s: never.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
    default_ttl: Option<Duration>,
    /// A session ends when it has not been used for this time, such as 30m.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit, conflicts_with = "default_ttl")]
    idle_timeout: Option<Duration>,
    /// Whether changes of items appear in the change feed and the history, with their keys.
    #[arg(long, value_name = "BOOL")]
    feed: Option<bool>,
    /// What a merge does with the items of the merged account [initially: move].
    #[arg(long, value_enum)]
    on_merge: Option<OnMerge>,
    /// Whether the items are login secrets, such as tokens. A personal data export then omits them
    /// [initially: true with --unique-keys or --callers, or if only login may read them].
    #[arg(long, value_name = "BOOL")]
    secret: Option<bool>,
    /// Whether a key belongs to at most one account, so that `item lookup` finds it. This can be
    /// chosen only when the collection is declared [initially: false].
    #[arg(long, value_name = "BOOL")]
    unique_keys: Option<bool>,
    /// The items are sessions, which end with a restriction or a new password. This needs
    /// --idle-timeout, and can be chosen only when the collection is declared.
    #[arg(long)]
    sessions: bool,
    /// Whether the items let someone into their account, as API tokens do. `account secure` then
    /// empties the collection [initially: it asks, if the items are secret or have unique keys].
    #[arg(long, value_name = "BOOL")]
    tokens: Option<bool>,
    /// Who owns the items. This can be chosen only when the collection is declared [initially:
    /// account].
    #[arg(long, value_enum)]
    owner: Option<Owner>,
    /// Maximum TTL of a realm-owned item. 0s: --default-ttl, or unlimited with --no-personal-data.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
    ttl_max: Option<Duration>,
    /// A session ends this long after its login, however much it is used. 0s: no limit.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit, conflicts_with = "ttl_max")]
    absolute_timeout: Option<Duration>,
    /// Whether a login at --items-max ends the account's least recently used session. That limit
    /// must be at most 32 [initially: false].
    #[arg(long, value_name = "BOOL")]
    evict_oldest: Option<bool>,
    /// Whether the end of each session is recorded for `watch --logins` [initially: false].
    #[arg(long, value_name = "BOOL")]
    session_events: Option<bool>,
    /// Declare that the items of this realm-owned collection are not personal data, so they need
    /// not expire.
    #[arg(long, value_name = "BOOL")]
    no_personal_data: Option<bool>,
    #[command(flatten)]
    why: AuditArgs,
}

/// What a merge does with the items of the merged account.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum OnMerge {
    /// Move the items to the survivor, except for keys that it already has.
    Move,
    /// Hide the items. They return if the merge is undone, and are deleted once it is final.
    SetAside,
    /// Delete the items immediately.
    Delete,
}

/// Who owns the items of a collection.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Owner {
    /// Each item belongs to an account.
    Account,
    /// The items belong to the realm. Commands take `-` in place of the account.
    Realm,
}

/// Remove a collection from the realm's rules.
///
/// Its items stay until they expire or their accounts are purged. Declare it again to access them.
/// Sessions end for good.
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the collection.
    name: String,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Collection, global: &Global) -> Result<(), Failure> {
    let realm = match command {
        Collection::List => fetch_realm(global).await?,
        Collection::Empty(empty) => return empty.run(global).await,
        Collection::Set(set) => {
            let declare = |config: &mut v1::RealmConfig| {
                set.apply_to(config.collections.entry(set.name.clone()).or_default());
                Ok(())
            };
            let changed = change_rules(global, "collections", &set.why, declare).await;
            changed.map_err(|failure| set.with_option_names(failure))?
        }
        Collection::Drop(Remove { name, why }) => {
            let missing = || Failure::new(Exit::NotFound, format!("the realm has no collection {name}"));
            change_rules(global, "collections", why, |config| {
                config.collections.remove(name).map(drop).ok_or_else(missing)
            })
            .await?
        }
    };
    let config = realm.config.unwrap_or_default();
    let document = serde_json::json!({ "collections": rules::to_json(&config)["collections"] });
    output::print_result(global.output, &document, || {
        if config.collections.is_empty() {
            return "the realm has no collections".to_owned();
        }
        let head = [
            "NAME",
            "READ",
            "WRITE",
            "CALLERS",
            "VALUE BYTES",
            "ITEMS",
            "TTL",
            "FEED",
            "ON MERGE",
            "SECRET",
            "UNIQUE KEYS",
            "OWNER",
            "TTL MAX",
            "SESSIONS",
            "EVICTS",
            "TOKENS",
        ];
        output::format_table(&head, config.collections.iter().map(collection_row).collect())
    })
}

impl Set {
    /// The server knows the timeouts of sessions by other names than their options have.
    fn with_option_names(&self, mut failure: Failure) -> Failure {
        if self.sessions || self.idle_timeout.is_some() || self.absolute_timeout.is_some() {
            let path = format!("realm.config.collections[\"{}\"]", self.name);
            for (field, option, plain) in [
                ("default_ttl", "--idle-timeout", self.default_ttl),
                ("ttl_max", "--absolute-timeout", self.ttl_max),
            ] {
                if plain.is_none() {
                    let message = failure.message.replace(&format!("{path}.{field}"), option);
                    failure.message = message.replace(&format!("`{field}`"), option);
                }
            }
        }
        failure
    }

    fn apply_to(&self, collection: &mut v1::Collection) {
        for (roles, new) in [
            (&mut collection.read_roles, &self.read_roles),
            (&mut collection.write_roles, &self.write_roles),
        ] {
            if !new.is_empty() {
                *roles = new.iter().map(|role| (*role).into()).collect();
            }
        }
        match &self.callers[..] {
            [] => {}
            [all] if all == "*" => collection.callers.clear(),
            callers => collection.callers = callers.to_vec(),
        }
        collection.value_bytes_max = self.value_bytes_max.unwrap_or(collection.value_bytes_max);
        collection.items_max = self.items_max.unwrap_or(collection.items_max);
        collection.feed = self.feed.unwrap_or(collection.feed);
        collection.secret = self.secret.or(collection.secret);
        collection.tokens = self.tokens.or(collection.tokens);
        collection.session_events = self.session_events.or(collection.session_events);
        collection.unique_keys = self.unique_keys.or(collection.unique_keys);
        collection.sessions = self.sessions.then_some(true).or(collection.sessions);
        if let Some(ttl) = self.default_ttl.or(self.idle_timeout) {
            collection.default_ttl = (!ttl.is_zero()).then(|| time::duration(ttl));
        }
        collection.no_personal_data = self.no_personal_data.unwrap_or(collection.no_personal_data);
        if let Some(ttl) = self.ttl_max.or(self.absolute_timeout) {
            // For a session collection, send an explicit zero. An absent `ttl_max` would keep the
            // current absolute timeout.
            collection.ttl_max = (!ttl.is_zero() || collection.sessions()).then(|| time::duration(ttl));
        }
        collection.evict_oldest = self.evict_oldest.or(collection.evict_oldest);
        if let Some(owner) = self.owner {
            collection.set_owner(match owner {
                Owner::Account => v1::CollectionOwner::Account,
                Owner::Realm => v1::CollectionOwner::Realm,
            });
        }
        if let Some(fate) = self.on_merge {
            collection.set_on_merge(match fate {
                OnMerge::Move => v1::OnMerge::Move,
                OnMerge::SetAside => v1::OnMerge::SetAside,
                OnMerge::Delete => v1::OnMerge::Delete,
            });
        }
    }
}

fn collection_row((name, collection): (&String, &v1::Collection)) -> Vec<String> {
    let fate = collection
        .on_merge()
        .as_str_name()
        .trim_start_matches("ON_MERGE_");
    let (owner, ttl_max) = match (collection.owner(), collection.no_personal_data) {
        (v1::CollectionOwner::Realm, true) => ("realm (no personal data)", collection.ttl_max),
        (v1::CollectionOwner::Realm, false) => ("realm", collection.ttl_max.or(collection.default_ttl)),
        _ => ("account", collection.ttl_max),
    };
    vec![
        name.clone(),
        role_names(collection.read_roles()).join(","),
        match collection.write_roles.is_empty() {
            true => "login (application may end)".to_owned(),
            false => role_names(collection.write_roles()).join(","),
        },
        if collection.callers.is_empty() {
            "*".to_owned()
        } else {
            collection.callers.join(",")
        },
        collection.value_bytes_max.to_string(),
        collection.items_max.to_string(),
        collection
            .default_ttl
            .map_or("-".to_owned(), |ttl| duration_text(Some(ttl))),
        match collection.session_events() {
            true => "session-events".to_owned(),
            false => collection.feed.to_string(),
        },
        fate.to_lowercase().replace('_', "-"),
        collection.secret.map_or("-".to_owned(), |is| is.to_string()),
        collection.unique_keys().to_string(),
        owner.to_owned(),
        ttl_max.map_or("-".to_owned(), |ttl| duration_text(Some(ttl))),
        collection.sessions().to_string(),
        collection.evict_oldest().to_string(),
        collection.tokens.map_or("-".to_owned(), |is| is.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        set: Set,
    }

    #[test]
    fn an_error_names_the_option_that_was_typed() {
        for option in [
            "--idle-timeout",
            "--absolute-timeout",
            "--default-ttl",
            "--ttl-max",
        ] {
            let said = Line::try_parse_from(["set", "web", option, "30"])
                .unwrap_err()
                .to_string();
            assert!(said.contains(&format!("'{option} <TIME>'")), "{said}");
        }
        let set = Line::parse_from(["set", "web", "--idle-timeout", "1h"]).set;
        let refusal = Failure::usage("realm.config.collections[\"web\"].default_ttl: exceeds `ttl_max`");
        assert_eq!(
            set.with_option_names(refusal).message,
            "--idle-timeout: exceeds --absolute-timeout"
        );
    }
}
