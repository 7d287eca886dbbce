//! The commands about restrictions, legal holds, immediate purges and merges.
//!
//! ```text
//! end-sessions ann | secure ann since=2h owner=email=ann@example.com case=4711
//! restrict ann fraud for=2h case=4711 actor=clerk | restrict ann fraud until=+1d shorten
//! restrict ann fraud clear-case | unrestrict ann fraud
//! end-restrictions ann (Holdfast sends this when the first end is due)
//! hold ann case=4711 | lift ann case=4711 | purge-now ann reason="asked in writing"
//! merge ann bob (ann takes over bob) | merge ann bob keep-values | unmerge bob
//! end-merge bob (Holdfast sends this when the merge becomes final)
//! ```

use holdfast_accounts::*;
use holdfast_types::*;

use super::{ScriptRunner, parse_duration};

impl ScriptRunner {
    pub(super) fn lifecycle_operation(
        &self,
        command: &str,
        account: &AccountId,
        content: &[&str],
        etag: &Option<String>,
    ) -> Option<Operation> {
        let option = |name: &str| {
            let value = |word: &&str| word.strip_prefix(name)?.strip_prefix('=').map(str::to_owned);
            content.iter().find_map(value)
        };
        let case_reference = option("case").unwrap_or_default();
        Some(Operation::Lifecycle(match command {
            "restrict" => {
                let lasts = option("for").map(|time| RestrictionEnd::After(parse_duration(&time)));
                let until = option("until").map(|time| match time.split_at(1) {
                    ("-", ago) => RestrictionEnd::At(self.wall.minus(parse_duration(ago))),
                    (_, ahead) => RestrictionEnd::At(self.wall.plus(parse_duration(ahead))),
                });
                Lifecycle::AddRestriction(NewRestriction {
                    code: content[0].into(),
                    end: lasts.or(until),
                    case_reference,
                    etag: None,
                    shorten: content.contains(&"shorten"),
                    clear_case: content.contains(&"clear-case"),
                })
            }
            "unrestrict" => Lifecycle::RemoveRestriction {
                code: content[0].into(),
                etag: None,
            },
            "end-restrictions" => Lifecycle::EndRestrictions {
                deadline: self.deadline(account, DueAction::EndRestrictions),
            },
            "end-sessions" => Lifecycle::EndSessions { kept_session: None },
            "secure" => {
                let owners = content.iter().filter_map(|word| word.strip_prefix("owner="));
                Lifecycle::Secure(Takeover {
                    since: self.wall.minus(parse_duration(&option("since").unwrap())),
                    owner_identifiers: owners.map(super::parse_reference).collect(),
                    case_reference,
                    ..Takeover::default()
                })
            }
            "hold" => Lifecycle::PlaceLegalHold { case_reference },
            "lift" => Lifecycle::LiftLegalHold { case_reference },
            "purge-now" => Lifecycle::PurgeNow { etag: etag.clone() },
            "merge" => Lifecycle::MergeAccount {
                merged: AccountId::new(content[0]).unwrap(),
                key_seed: None,
                keep_survivor_values: content.contains(&"keep-values"),
                shared_items: None,
            },
            "unmerge" => Lifecycle::UndoMerge,
            "end-merge" => Lifecycle::EndMerge {
                deadline: self.deadline(account, DueAction::EndMerge),
            },
            _ => return None,
        }))
    }

    /// The account's deadline for this action, or now if there is none.
    pub(super) fn deadline(&self, account: &AccountId, action: DueAction) -> Millis {
        let is_it = |due: &&DueKey| due.subject == *account && due.action == action;
        let due = self.view.deadlines().find(is_it);
        due.map_or(self.wall, |due| due.deadline)
    }

    /// The merge of an account into another one.
    pub(super) fn describe_merge(&self, merge: &Merge) -> String {
        let end = merge
            .undo_time
            .map(|end| format!(", can be undone until {}", self.format_time(end)));
        format!("into {}{}", merge.survivor, end.unwrap_or_default())
    }

    /// A restriction with its terms.
    pub(super) fn describe_restriction(&self, restriction: &Restriction) -> String {
        let Restriction {
            code,
            create_time,
            expire_time,
            actor,
            case_reference,
        } = restriction;
        let mut text = format!("{code} since {}", self.format_time(*create_time));
        if let Some(end) = expire_time {
            text.push_str(&format!(" until {}", self.format_time(*end)));
        }
        if !actor.is_empty() {
            text.push_str(&format!(" by {actor}"));
        }
        if !case_reference.is_empty() {
            text.push_str(&format!(" for case {case_reference}"));
        }
        text
    }
}
