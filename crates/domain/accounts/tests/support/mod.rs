//! Runs the commands of the scripts on a realm in memory.
//!
//! ```text
//! create ann email=ann@example.com email!=a@example.com name="Ann Lee" label.tier=gold attr.age=7
//! create ann restrict=fraud
//! update ann name=Ann locale=de-CH set.age=8 unset.age restrict= lift=fraud etag=1
//! change ann add:email=a@b.ch remove:phone=+41446681800 replace:email=old@b.ch>new@b.ch
//! change ann move:email=b@b.ch<bob
//! delete ann | undelete ann | purge ann | import upsert ann email=… lift
//! restore skip ann email=… created=-300d deleted=-2d purge=+28d
//! restore create ann deleted=-40d purged=-10d | restore create bob merged=ann
//! race: create ann email=x@y.ch / create bob email=x@y.ch (both evaluated before one is applied)
//! old: hold ann case=1 (stores the rows as release 0.2.0 did)
//! wait 30d | ahead 1h (the wall clock only)
//! realm quarantine=0s grace=1d window=1h bytes=2000 region=CH unverified=hold displace=yes
//! brief (from now on, no rows and events) | held (kept revisions)
//! show ann | claims | lookup email=ann@example.com | login email=ann@example.com
//! ```
//!
//! [`credentials`] has the commands about credentials and logins, [`identifiers`] those about
//! single identifiers, and [`lifecycle`] those about restrictions, legal holds, immediate purges
//! and merges.
//!
//! After the kind of an identifier, `!` means primary, `?` not primary, `~` verified, and `^` not
//! for logging in. Any mutation accepts `request=NAME` (the same name means the same request id),
//! `born=-2h` (when that id was created) and `caller=NAME`. `ext:issuer=subject` is an external
//! identifier. In names, `\u{202e}` means that character. In names and attributes, `x*100` means a
//! hundred of them.

mod credentials;
mod identifiers;
mod lifecycle;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use holdfast_accounts::testing::MemoryView;
use holdfast_accounts::*;
use holdfast_types::*;

pub(crate) struct ScriptRunner {
    realm: Realm,
    view: MemoryView,
    wall: Millis,
    requests: BTreeMap<String, RequestId>,
    fresh: u8,
    is_brief: bool,
}

const START: Millis = Millis(1_800_000_000_000);

impl ScriptRunner {
    pub(crate) fn new() -> Self {
        let mut view = MemoryView::default();
        view.tick(START);
        let realm = Realm {
            id: RealmId::default_realm(),
            number: RealmNumber(1),
            slot_key: [7; 32],
            claim_keys: vec![ClaimKey { id: 1, key: [8; 32] }],
            config: RealmConfig::default(),
            revision: 1,
            oldest_normalizer: 1,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        };
        ScriptRunner {
            realm,
            view,
            wall: START,
            requests: BTreeMap::new(),
            fresh: 0,
            is_brief: false,
        }
    }

    /// Runs one line and returns what happened, one fact per line.
    pub(crate) fn run(&mut self, line: &str) -> Vec<String> {
        if let Some(both) = line.strip_prefix("race: ") {
            return self.run_concurrently(both);
        }
        if let Some(line) = line.strip_prefix("old: ") {
            return self.run_with_old_rows(line);
        }
        let words = split_words(line);
        let rest = &words[1..];
        match words[0].as_str() {
            "wait" => {
                self.wall = self.wall.plus(parse_duration(&rest[0]));
                self.view.tick(self.wall);
                vec![]
            }
            "ahead" => {
                self.wall = self.wall.plus(parse_duration(&rest[0]));
                vec![]
            }
            "realm" => {
                rest.iter().for_each(|word| self.configure(word));
                vec![]
            }
            "show" => self.describe_account(&rest[0]),
            "claims" => self.claims(),
            "lookup" => self.lookup(&rest[0], false),
            "login" => self.lookup(&rest[0], true),
            "typed" => self.describe_login_lookup(&rest[0]),
            "credentials" => self.credentials(&rest[0]),
            "logins" => self.logins(&rest[0]),
            "check" => self.check_availability(&rest[0]),
            "owner" => self.passkey_owner(&rest[0]),
            "held" => self.describe_held_revisions(),
            "brief" => {
                self.is_brief = true;
                vec![]
            }
            _ => {
                let request = self.request(&words);
                let evaluation = self.evaluate(&request);
                self.apply(evaluation)
            }
        }
    }

    /// Release 0.2.0 stored no claims on passkeys, and no copies for legal holds.
    fn run_with_old_rows(&mut self, line: &str) -> Vec<String> {
        let request = self.request(&split_words(line));
        let Ok(Evaluation::Propose(mut plan)) = self.evaluate(&request) else {
            panic!("`{line}` stores nothing");
        };
        let mut passkeys = Vec::new();
        for (_, row) in &mut plan.writes {
            match row {
                Some(Row::Credentials(all)) => passkeys.extend(passkey_claims(all)),
                Some(Row::Account(account)) => {
                    for hold in &mut account.legal_holds {
                        hold.kept_revision = None;
                    }
                }
                _ => {}
            }
        }
        plan.writes.retain(|(key, _)| match key {
            RowKey::Held(_) => false,
            RowKey::Claim(claim) => !passkeys.contains(claim),
            _ => true,
        });
        self.apply(Ok(Evaluation::Propose(plan)))
    }

    fn run_concurrently(&mut self, both: &str) -> Vec<String> {
        let requests: Vec<Request> = both
            .split(" / ")
            .map(|line| self.request(&split_words(line)))
            .collect();
        let evaluations: Vec<_> = requests.iter().map(|request| self.evaluate(request)).collect();
        let mut out = Vec::new();
        for (request, evaluation) in requests.iter().zip(evaluations) {
            let lines = self.apply(evaluation);
            let failed = lines[0].starts_with("guard failed");
            out.extend(lines);
            if failed {
                out.push("evaluated again:".into());
                let again = self.evaluate(request);
                out.extend(self.apply(again));
            }
        }
        out
    }

    fn evaluate(&self, request: &Request) -> Result<Evaluation, EvaluateError<std::convert::Infallible>> {
        let log_clock = self.view.log_clock();
        let ctx = Context {
            realm: &self.realm,
            now: self.wall.max(log_clock),
            log_clock,
            doubt: Default::default(),
        };
        evaluate(&self.view, &ctx, request)
    }

    fn apply(
        &mut self,
        evaluation: Result<Evaluation, EvaluateError<std::convert::Infallible>>,
    ) -> Vec<String> {
        let plan = match evaluation {
            Err(EvaluateError::Rejected(rejection)) => return describe_rejection(&rejection),
            Err(error) => return vec![format!("error: {error}")],
            Ok(Evaluation::Replay(record)) => {
                return vec![format!("replayed: {}", describe_outcome(&record.outcome))];
            }
            Ok(Evaluation::Propose(plan)) => plan,
        };
        if let Err(key) = self.view.apply(&plan, self.wall) {
            return vec![format!("guard failed: {}", self.describe_key(&key))];
        }
        let mut result = describe_outcome(&plan.outcome);
        if self.is_brief {
            plan.rights
                .iter()
                .for_each(|right| write!(result, ", needs {right:?}").unwrap());
            return vec![result];
        }
        let guards = plan.guards.iter().map(|(key, expect)| match expect {
            ExpectedRowState::Absent => format!("no {}", self.describe_key(key)),
            ExpectedRowState::Stamp(_) => self.describe_key(key),
        });
        let writes = plan.writes.iter().map(|(key, row)| match row {
            None => format!("delete {}", self.describe_key(key)),
            Some(Row::Claim(claim)) => format!("{} {}", self.describe_key(key), self.describe_claim(claim)),
            Some(_) => self.describe_key(key),
        });
        let mut out = vec![
            result,
            format!("  read: {}", guards.collect::<Vec<_>>().join(", ")),
            format!("  wrote: {}", writes.collect::<Vec<_>>().join(", ")),
        ];
        let (Outcome::Done { account, .. }
        | Outcome::Refused { account, .. }
        | Outcome::Transacted { account, .. }) = &plan.outcome;
        for event in &plan.events {
            if let Some(login) = &event.login {
                let factor = if login.is_second_factor {
                    " as second factor"
                } else {
                    ""
                };
                out.push(format!("  event: {:?} with {}{factor}", event.kind, login.method));
                continue;
            }
            let kinds: Vec<_> = event.identifier_kinds.iter().map(|kind| kind.name()).collect();
            let whose = match event.account == *account {
                true => String::new(),
                false => format!(" of {}", event.account),
            };
            out.push(format!(
                "  event{whose}: {:?} fields [{}] kinds [{}]",
                event.kind,
                event.fields.join(" "),
                kinds.join(" ")
            ));
        }
        out
    }

    fn describe_key(&self, key: &RowKey) -> String {
        match key {
            RowKey::Account(id) => format!("account {id}"),
            RowKey::Claim(identifier) => format!("claim {}", identifier.text),
            RowKey::Request(key) => {
                let name = self.requests.iter().find(|(_, id)| **id == key.request);
                format!("request {}", name.map_or("?", |(name, _)| name))
            }
            RowKey::Due(key) => match key.action {
                DueAction::PurgeAccount => format!("due {}", self.format_time(key.deadline)),
                DueAction::EndRestrictions => format!("end {}", self.format_time(key.deadline)),
                DueAction::EndMerge => format!("merge-end {}", self.format_time(key.deadline)),
                DueAction::TidyItems | DueAction::ExpireItems => {
                    format!("tidy {}", self.format_time(key.deadline))
                }
            },
            RowKey::Realm(number) => format!("realm {}", number.0),
            RowKey::Credentials(id) => format!("credentials {id}"),
            RowKey::Activity(id) => format!("logins {id}"),
            RowKey::Consents(id) => format!("consents {id}"),
            RowKey::VerificationCodes(id) => format!("codes {id}"),
            RowKey::Remains(id) => format!("remains {id}"),
            RowKey::Retired(id) => format!("retired {id}"),
            RowKey::Inventory(id) => format!("inventory {id}"),
            RowKey::Item(key) => format!("item {} {:?}", key.account, key.place),
            RowKey::SessionDue(key) => format!("session deadline {:?}", key.item.place),
            RowKey::Expiry(key) => format!("expiry {:?}", key.place),
            RowKey::Held(key) => format!("held {}@{}", key.account, key.revision),
        }
    }

    fn describe_held_revisions(&self) -> Vec<String> {
        let line = |account: &Account| {
            let identifiers: Vec<_> = account.identifiers.iter().map(|one| &one.value).collect();
            format!(
                "{}@{}: {:?} {identifiers:?}",
                account.id, account.revision, account.display_name
            )
        };
        self.view.held_revisions().map(line).collect()
    }

    fn describe_claim(&self, claim: &Claim) -> String {
        let owner = &claim.owner;
        match claim.state {
            ClaimState::Held { verified: true } => format!("held by {owner}, verified"),
            ClaimState::Held { verified: false } => format!("held by {owner}"),
            ClaimState::Quarantined { until } => {
                format!("quarantined until {} (was {owner}'s)", self.format_time(until))
            }
        }
    }

    /// A time, as hours since the start of the script.
    fn format_time(&self, time: Millis) -> String {
        format!("h{}", (time.0 as f64 - START.0 as f64) / 3_600_000.0)
    }

    fn describe_account(&self, id: &str) -> Vec<String> {
        let id = AccountId::new(id).unwrap();
        // Here, an account is found only by the stored spelling of its id.
        let stored = self.view.account(&id).unwrap();
        let Some(account) = stored.and_then(|_| read_account(&self.view, &id).unwrap()) else {
            return vec!["no such account".into()];
        };
        let mut out = vec![format!(
            "{} {} revision {}",
            account.id,
            account.state().name(),
            account.revision
        )];
        let mut fact = |name: &str, value: String| {
            if !value.is_empty() {
                out.push(format!("  {name}: {value}"));
            }
        };
        // Only restored accounts have times before the start of the script. Later times are not
        // shown.
        let since = |time: Millis| match time < START {
            true => self.format_time(time),
            false => String::new(),
        };
        fact("created", since(account.create_time));
        fact("name", account.display_name.clone());
        fact("locale", account.locale.clone());
        fact("time zone", account.time_zone.clone());
        for identifier in &account.identifiers {
            let mut line = format!("{} as {}", identifier.canonical.text, identifier.value);
            let proof = identifier.verification.as_ref();
            let flags = [
                (identifier.primary, "primary".to_owned()),
                (!identifier.login_enabled, "no login".to_owned()),
                (
                    proof.is_some(),
                    proof.map_or(String::new(), |proof| format!("verified by {}", proof.method)),
                ),
            ];
            for (_, flag) in flags.iter().filter(|(on, _)| *on) {
                write!(line, ", {flag}").unwrap();
            }
            if identifier.create_time < START {
                write!(line, ", since {}", since(identifier.create_time)).unwrap();
            }
            fact(identifier.canonical.kind.name(), line);
        }
        for (name, attribute) in &account.attributes {
            let mut line = format!("{:?} from {:?}", attribute.value, attribute.source);
            if attribute.update_time < START {
                write!(line, ", since {}", since(attribute.update_time)).unwrap();
            }
            fact(name, line);
        }
        for (name, value) in &account.labels {
            fact("label", format!("{name}={value}"));
        }
        for restriction in &account.restrictions {
            fact("restricted", self.describe_restriction(restriction));
        }
        for hold in &account.legal_holds {
            fact("held", format!("{} by {:?}", hold.case_reference, hold.actor));
        }
        if let Some(deletion) = &account.deletion {
            fact("purge", self.format_time(deletion.purge_time));
        }
        if let Some(merge) = &account.merge {
            fact("merged", self.describe_merge(merge));
        }
        out
    }

    fn claims(&self) -> Vec<String> {
        let line = |(bytes, claim): (&[u8], &Claim)| {
            let issuer_len = usize::from(u16::from_be_bytes([bytes[1], bytes[2]]));
            let (issuer, text) = bytes[3..].split_at(issuer_len);
            let (issuer, text) = (String::from_utf8_lossy(issuer), String::from_utf8_lossy(text));
            format!(
                "{issuer}{}{text} {}",
                if issuer.is_empty() { "" } else { " " },
                self.describe_claim(claim)
            )
        };
        self.view.claims().map(line).collect()
    }

    fn lookup(&self, word: &str, login_only: bool) -> Vec<String> {
        let typed = parse_reference(word);
        let named = normalize::canonicalize_for_lookup(&typed, &self.realm.config).unwrap();
        match look_up(&self.view, &self.view, &typed, &named, login_only, &self.realm).unwrap() {
            LookupResult::Found(account, matched) => {
                assert_eq!(matched.canonical.text, named.text);
                vec![format!("found {}", account.id)]
            }
            LookupResult::Nothing => vec!["not found".into()],
            other => panic!("claims and accounts agree: {other:?}"),
        }
    }

    fn configure(&mut self, word: &str) {
        let (name, value) = word.split_once('=').unwrap();
        let config = &mut self.realm.config;
        match name {
            "quarantine" => config.quarantine_ms = parse_duration(value),
            "phones" => drop(
                config
                    .quarantine_by_kind_ms
                    .insert(IdentifierKind::Phone, parse_duration(value)),
            ),
            "reset" => config.passkey_counter_may_reset = value == "yes",
            "grace" => config.deletion_grace_ms = parse_duration(value),
            "window" => config.request_window_ms = parse_duration(value),
            "bytes" => config.max_record_bytes = value.parse().unwrap(),
            "region" => config.default_phone_region = value.into(),
            "case" => config.email_local_part_case_insensitive = value == "insensitive",
            "failures" => config.login_failures_max = value.parse().unwrap(),
            "lockout" => config.login_lockout_ms = parse_duration(value),
            "events" => config.login_events = value == "yes",
            "displace" => config.displace_unverified = value == "yes",
            "unverified" => {
                config.unverified = match value {
                    "hold" => UnverifiedPolicy::HoldOnly,
                    _ => UnverifiedPolicy::LookupAndHold,
                }
            }
            _ => panic!("unknown rule {name}"),
        }
    }

    fn request(&mut self, words: &[String]) -> Request {
        let (mode, id, rest) = match words[0].as_str() {
            "import" | "restore" => (Some(words[1].as_str()), &words[2], &words[3..]),
            _ => (None, &words[1], &words[2..]),
        };
        let (envelope, mut content) = split_envelope(rest);
        let etag = envelope.get("etag").map(|etag| (*etag).to_owned());
        let account = AccountId::new(id.as_str()).unwrap();
        let internal = matches!(words[0].as_str(), "purge" | "end-restrictions" | "end-merge");
        let request_id = (!internal).then(|| self.request_id(envelope.get("request"), envelope.get("born")));
        let operation = match words[0].as_str() {
            "create" => Operation::Create(new_account(&content)),
            "import" => Operation::Import {
                mode: match mode {
                    Some("upsert") => ImportMode::Upsert,
                    Some("skip") => ImportMode::Skip,
                    Some("patch") => ImportMode::Patch,
                    _ => ImportMode::Create,
                },
                edit: ExistingAccountEdit {
                    lift_restrictions: content.extract_if(.., |word| *word == "lift").count() > 0,
                    ..ExistingAccountEdit::default()
                },
                account: credentials::imported_account(&content, request_id),
            },
            "restore" => {
                let past = self.take_history_args(&mut content);
                Operation::Restore {
                    skip_existing: mode == Some("skip"),
                    account: new_account(&content),
                    past,
                }
            }
            "update" => Operation::Update(parse_update(&content, etag)),
            "change" => {
                let changes = content.iter().map(|word| parse_change(word)).collect();
                Operation::ChangeIdentifiers(ChangeIdentifiers {
                    etag,
                    kept_session: None,
                    changes,
                })
            }
            "delete" => Operation::Delete { etag },
            "undelete" => Operation::Undelete { etag },
            "purge" => Operation::Purge {
                deadline: self.deadline(&account, DueAction::PurgeAccount),
            },
            other => self
                .lifecycle_operation(other, &account, &content, &etag)
                .or_else(|| self.credential_operation(other, &content, etag, request_id))
                .or_else(|| self.identifier_operation(other, &account, &content, request_id))
                .unwrap_or_else(|| panic!("unknown command {other}")),
        };
        Request {
            realm: self.realm.number,
            caller: Caller::new(*envelope.get("caller").unwrap_or(&"web")),
            actor: Actor {
                actor: (*envelope.get("actor").unwrap_or(&"")).into(),
                reason: (*envelope.get("reason").unwrap_or(&"")).into(),
                trace_id: (*envelope.get("trace").unwrap_or(&"")).into(),
                import: None,
            },
            request_id,
            account,
            operation,
        }
    }

    /// Removes the arguments about an account's past from the command, and parses them.
    fn take_history_args(&self, content: &mut Vec<&str>) -> RestoredAccountHistory {
        let mut times: BTreeMap<&str, Millis> = BTreeMap::new();
        let mut merged_into = None;
        content.retain(|word| match word.split_once('=') {
            Some(("merged", survivor)) => {
                merged_into = Some(AccountId::new(survivor).unwrap());
                false
            }
            Some((name @ ("created" | "deleted" | "purge" | "purged" | "since"), time)) => {
                let (sign, distance) = time.split_at(1);
                let time = match sign {
                    "-" => self.wall.minus(parse_duration(distance)),
                    _ => self.wall.plus(parse_duration(distance)),
                };
                times.insert(name, time);
                false
            }
            _ => true,
        });
        let parts = new_account(content);
        // All parts of the account get the same time.
        let since = times.get("since").copied();
        let purge = times.get("purge").or(times.get("purged"));
        RestoredAccountHistory {
            create_time: times.get("created").copied(),
            deletion: purge.map(|purge_time| Deletion {
                request_time: times["deleted"],
                purge_time: *purge_time,
                purged: times.contains_key("purged"),
            }),
            identifier_times: parts.identifiers.iter().map(|_| since).collect(),
            attribute_times: since
                .iter()
                .flat_map(|since| parts.attributes.keys().map(|name| (name.clone(), *since)))
                .collect(),
            restriction_times: since
                .iter()
                .flat_map(|since| parts.restrictions.iter().map(|code| (code.clone(), *since)))
                .collect(),
            merged_into,
            ..RestoredAccountHistory::default()
        }
    }

    fn request_id(&mut self, name: Option<&&str>, born: Option<&&str>) -> RequestId {
        self.fresh += 1;
        let name = name.map_or_else(|| format!("#{}", self.fresh), |name| (*name).to_owned());
        let birth = match born.map(|born| born.split_at(1)) {
            None => self.wall,
            Some(("-", ago)) => self.wall.minus(parse_duration(ago)),
            Some((_, ahead)) => self.wall.plus(parse_duration(ahead)),
        };
        let id = RequestId::from_parts(birth, [self.fresh; 10]);
        *self.requests.entry(name).or_insert(id)
    }
}

fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done {
            account,
            revision,
            action,
        } => {
            let action = action.map_or(String::new(), |action| format!(", {action:?}").to_lowercase());
            format!("done: {account} revision {revision}{action}")
        }
        Outcome::Transacted {
            account, revision, ..
        } => format!("transacted: {account} revision {revision}"),
        Outcome::Refused { account, refusal } => format!("refused: {account} {refusal:?}"),
    }
}

fn describe_rejection(rejection: &Rejection) -> Vec<String> {
    match rejection {
        Rejection::Invalid(violations) => {
            let line =
                |violation: &FieldViolation| format!("  {}: {}", violation.field, violation.description);
            std::iter::once("invalid:".into())
                .chain(violations.iter().map(line))
                .collect()
        }
        Rejection::EtagMismatch { current } => vec![format!("rejected: etag is {current}")],
        Rejection::NotTheMirror | Rejection::Differs(_) => vec![format!("rejected: {rejection:?}")],
        Rejection::SessionsUntrimmed => vec!["rejected: the sessions need a trim".into()],
        Rejection::ScanOutdated => vec!["rejected: the scan is outdated".into()],
        Rejection::ItemsMoving => vec!["rejected: items are moving".into()],
        Rejection::RequestIdReused => vec!["rejected: request id reused".into()],
        Rejection::RequestIdExpired { .. } => vec!["rejected: request id expired".into()],
        Rejection::RequestIdFromFuture { .. } => vec!["rejected: request id from the future".into()],
    }
}

fn new_account(words: &[&str]) -> NewAccount {
    let mut new = NewAccount::default();
    for word in words {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name.split_once('.') {
            Some(("label", name)) => {
                new.labels.insert(name.into(), value.into());
            }
            Some(("attr", name)) => {
                new.attributes.insert(name.into(), parse_attribute(value));
            }
            _ => match name {
                "name" => new.display_name = unescaped(value),
                "locale" => new.locale = value.into(),
                "zone" => new.time_zone = value.into(),
                "restrict" => new.restrictions = parse_codes(value),
                _ => new.identifiers.push(parse_identifier(word)),
            },
        }
    }
    new
}

/// Replaces `\u{202e}` by that character, which would make the script itself hard to read.
fn unescaped(text: &str) -> String {
    if let Some(text) = expand_repetition(text) {
        return text;
    }
    let mut parts = text.split("\\u{");
    let mut out = parts.next().unwrap().to_owned();
    for part in parts {
        let (code, rest) = part.split_once('}').unwrap();
        out.push(char::from_u32(u32::from_str_radix(code, 16).unwrap()).unwrap());
        out.push_str(rest);
    }
    out
}

fn parse_update(words: &[&str], etag: Option<String>) -> Update {
    let mut update = Update {
        etag,
        ..Update::default()
    };
    for word in words {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name.split_once('.') {
            Some(("label", name)) => {
                update
                    .labels
                    .get_or_insert_default()
                    .insert(name.into(), value.into());
            }
            Some(("set", name)) => {
                update.set_attributes.insert(name.into(), parse_attribute(value));
            }
            Some(("unset", name)) => {
                update.remove_attributes.insert(name.into());
            }
            _ => match name {
                "name" => update.display_name = Some(unescaped(value)),
                "locale" => update.locale = Some(value.into()),
                "zone" => update.time_zone = Some(value.into()),
                "restrict" => update.restrictions = Some(parse_codes(value)),
                "lift" => update.lift_restrictions = parse_codes(value),
                other => panic!("unknown field {other}"),
            },
        }
    }
    update
}

fn parse_change(word: &str) -> IdentifierChange {
    let (what, identifier_word) = word.split_once(':').unwrap();
    match what {
        "add" => IdentifierChange::Add(parse_identifier(identifier_word)),
        "remove" => IdentifierChange::Remove(parse_reference(identifier_word)),
        "replace" => {
            let (old, new) = identifier_word.split_once('>').unwrap();
            let (kind, _) = old.split_once('=').unwrap();
            let plain = kind.trim_end_matches(['!', '?', '~']);
            let new = if new.contains('=') {
                new.to_owned()
            } else {
                format!("{kind}={new}")
            };
            let old = format!("{plain}={}", old.split_once('=').unwrap().1);
            IdentifierChange::Replace {
                old: parse_reference(&old),
                new: parse_identifier(&new),
            }
        }
        "move" => {
            let (identifier_word, from) = identifier_word.split_once('<').unwrap();
            IdentifierChange::Move {
                from: AccountId::new(from).unwrap(),
                identifier: parse_reference(identifier_word),
            }
        }
        other => panic!("unknown change {other}"),
    }
}

fn parse_identifier(word: &str) -> NewIdentifier {
    let (kind, _) = word
        .split_once('=')
        .unwrap_or_else(|| panic!("{word} is no identifier"));
    let IdentifierRef {
        kind: named,
        issuer,
        value,
    } = parse_reference(word);
    NewIdentifier {
        kind: named,
        issuer,
        value,
        primary: match (kind.contains('!'), kind.contains('?')) {
            (true, _) => Some(true),
            (_, true) => Some(false),
            _ => None,
        },
        login_enabled: kind.contains('^').then_some(false),
        verification: kind.contains('~').then(|| NewVerification::Verified {
            method: "link".into(),
            time: None,
        }),
        canonical: None,
    }
}

fn parse_reference(word: &str) -> IdentifierRef {
    let (kind, value) = word.split_once('=').unwrap();
    let kind = kind.trim_end_matches(['!', '?', '~', '^']);
    let (kind, issuer) = match kind.split_once(':') {
        Some(("ext", issuer)) => (IdentifierKind::External, issuer),
        _ => match kind {
            "email" => (IdentifierKind::Email, ""),
            "phone" => (IdentifierKind::Phone, ""),
            "username" => (IdentifierKind::Username, ""),
            other => panic!("unknown kind {other}"),
        },
    };
    IdentifierRef {
        kind,
        issuer: issuer.into(),
        value: value.into(),
    }
}

/// `8*100` means a text of one hundred eights.
fn expand_repetition(text: &str) -> Option<String> {
    let (text, times) = text.split_once('*')?;
    Some(text.repeat(times.parse().unwrap()))
}

fn parse_attribute(value: &str) -> NewAttribute {
    let value = match expand_repetition(value) {
        Some(text) => AttributeValue::String(text),
        None => value
            .parse()
            .map_or_else(|_| AttributeValue::String(value.into()), AttributeValue::Int64),
    };
    NewAttribute {
        value,
        source: "test".into(),
    }
}

fn parse_codes(value: &str) -> BTreeSet<String> {
    value
        .split(',')
        .filter(|code| !code.is_empty())
        .map(str::to_owned)
        .collect()
}

fn parse_duration(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.len() - 1);
    let unit_ms = match unit {
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => panic!("unknown unit in {text}"),
    };
    number.parse::<u64>().unwrap() * unit_ms
}

/// Splits at spaces outside double quotes.
fn split_words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quoted = false;
    for c in line.chars() {
        match c {
            '"' => quoted = !quoted,
            ' ' if !quoted => words.push(String::new()),
            c => words.last_mut().unwrap().push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Separates the options that every request has from the other words of a command.
fn split_envelope(rest: &[String]) -> (BTreeMap<&str, &str>, Vec<&str>) {
    let mut envelope: BTreeMap<&str, &str> = BTreeMap::new();
    let mut content: Vec<&str> = Vec::new();
    for word in rest {
        match word.split_once('=') {
            Some((name @ ("request" | "born" | "caller" | "etag" | "actor" | "reason" | "trace"), value)) => {
                envelope.insert(name, value);
            }
            _ => content.push(word),
        }
    }
    (envelope, content)
}
