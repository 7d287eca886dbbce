//! The calls to Holdfast: the realm's mirror setting, its accounts and its change feed.

use std::collections::BTreeMap;

use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{Watch, v1};
use holdfast_external::{Acknowledger, AttemptError};
use holdfast_types::AccountId;
use tokio_postgres::Client;

use crate::session::Session;
use crate::state::State;
use crate::{Move, RetryableResult, refusal, timeline};

/// The change feed consumer name under which the source database appears in erasure receipts.
const CONSUMER_NAME: &str = "moved-from-postgres";

/// The shortest `deletion_grace` allowed. A user whom the view hides by mistake is purged
/// irreversibly after that time.
const DELETION_GRACE_SECONDS_MIN: i64 = 24 * 3_600;

/// The most accounts that `BatchGetAccounts` returns.
const BATCH_ACCOUNTS_MAX: usize = 100;

pub(crate) const MISSED_ROLLBACK_MESSAGE: &str = "the source may have missed a switch and the return";

pub(crate) fn is_switched(realm: &v1::Realm) -> bool {
    realm.mirror.as_ref().is_some_and(|mirror| mirror.switched)
}

fn generation(realm: &v1::Realm) -> u64 {
    realm.mirror.as_ref().map_or(0, |mirror| mirror.generation)
}

pub(crate) fn is_mirror_of(realm: &v1::Realm, state: &State) -> bool {
    realm
        .mirror
        .as_ref()
        .is_some_and(|mirror| mirror.source == state.mirror_source_name())
}

pub(crate) fn require_min_deletion_grace(realm: &v1::Realm) -> RetryableResult<()> {
    let grace = realm.config.as_ref().and_then(|config| config.deletion_grace);
    if grace.is_some_and(|grace| grace.seconds >= DELETION_GRACE_SECONDS_MIN) {
        return Ok(());
    }
    Err(refusal(
        "the realm's deletion_grace is under a day, so a mistake in the view would purge users for good",
        "raise it with `holdfast realm update --deletion-grace`",
    ))
}

/// Stores a cluster that was restored from a backup as the migration's target, for use when its
/// realm was open for writes. Source and cluster may each have changes that the other lacks, so
/// nothing is copied, and `verify` reports the differences.
pub(crate) async fn set_target_to_restored_cluster(db: &Client, found: &str) -> RetryableResult<()> {
    let sql = "UPDATE holdfast_move.state SET target = $1, feed_cursor = NULL, verified_with = NULL
               WHERE target <> $1";
    db.execute(sql, &[&found]).await?;
    Ok(())
}

impl Session<'_> {
    /// The existing accounts of these users, keyed by the users' IDs in the source.
    pub(crate) async fn fetch_accounts(
        &self,
        ids: &[String],
    ) -> RetryableResult<BTreeMap<String, v1::Account>> {
        let Session { migration, view, .. } = self;
        let valid = ids.iter().filter(|id| AccountId::new(id.as_str()).is_ok());
        let names: Vec<String> = valid
            .map(|id| format!("{}/accounts/{id}", migration.realm))
            .collect();
        let mut all = BTreeMap::new();
        for batch in names.chunks(BATCH_ACCOUNTS_MAX) {
            let request = v1::BatchGetAccountsRequest {
                parent: migration.realm.clone(),
                names: batch.to_vec(),
                ..Default::default()
            };
            let accounts = Box::pin(migration.client.batch_get_accounts(request, &migration.call))
                .await?
                .accounts;
            all.extend(
                accounts
                    .into_iter()
                    .map(|one| (view.id_in_source_format(&one.account_id), one)),
            );
        }
        Ok(all)
    }
}

impl Move {
    pub(crate) async fn get_realm(&self) -> RetryableResult<v1::Realm> {
        let request = v1::GetRealmRequest {
            name: self.realm.clone(),
            consistency: None,
        };
        Ok(self
            .client
            .get_realm(request, &self.call)
            .await?
            .realm
            .unwrap_or_default())
    }

    /// Identifies the realm and its cluster. A restored cluster has another ID.
    pub(crate) async fn fetch_target_id(&self) -> RetryableResult<String> {
        let cluster = self.client.get_status(&self.call).await?.cluster_id;
        // Pin the client to this cluster ID, because the client endpoints could lead to a different
        // cluster than the admin endpoints.
        let pinned = self.client.clone().of_cluster(&cluster);
        pinned.map_err(|why| refusal(why.to_string(), "check --endpoints and --admin-endpoints"))?;
        Ok(self.target_id_for_cluster(&cluster))
    }

    pub(crate) fn target_id_for_cluster(&self, cluster: &str) -> String {
        format!("{} of the cluster {cluster}", self.realm)
    }

    pub(crate) fn restore_hint(&self) -> String {
        let id = self.realm.trim_start_matches("realms/");
        format!(
            "if the cluster was restored, start `holdfast move run --confirm {id}` against it, and verify"
        )
    }

    pub(crate) async fn require_same_target(&self, state: &State) -> RetryableResult<()> {
        let found = self.fetch_target_id().await?;
        match &state.target {
            Some(target) if *target != found => Err(refusal(
                format!("this move goes to {target}, not to {found}"),
                format!("check --realm and the endpoints; {}", self.restore_hint()),
            )),
            _ => Ok(()),
        }
    }

    /// Fetches the realm. Fails unless it is the mirror of this move.
    pub(crate) async fn get_mirror_realm(&self, state: &State) -> RetryableResult<v1::Realm> {
        let realm = self.get_realm().await?;
        if is_mirror_of(&realm, state) {
            return Ok(realm);
        }
        self.require_move_not_finished(state, &realm).await?;
        Err(refusal(
            format!(
                "{} is not the mirror of this move, {}",
                self.realm,
                state.mirror_source_name()
            ),
            "if the source takes the writes, `holdfast move run --confirm REALM` overwrites the realm",
        ))
    }

    /// Fails if a move to this realm is finished. The source may be a standby that has missed that.
    pub(crate) async fn require_move_not_finished(
        &self,
        state: &State,
        realm: &v1::Realm,
    ) -> RetryableResult<()> {
        if realm.mirror.is_some() || !self.was_switch_ever_attempted().await? {
            return Ok(());
        }
        let (id, source) = (
            self.realm.trim_start_matches("realms/"),
            state.mirror_source_name(),
        );
        Err(refusal(
            format!(
                "{} takes the writes, and is no longer the mirror of this move",
                self.realm
            ),
            format!(
                "if the source has missed the end of the move, run `holdfast realm mirror --source \
                 {source} --switched --confirm {id}`, and then `run`, `verify --repair` and `finish`; \
                 to keep the rows instead, follow it with `back --force`"
            ),
        ))
    }

    /// Fails if another realm of the cluster is the mirror of this move.
    pub(crate) async fn require_no_other_mirror_realm(&self, state: &State) -> RetryableResult<()> {
        let mut request = v1::ListRealmsRequest::default();
        loop {
            let page = self.client.list_realms(request.clone(), &self.call).await?;
            let mut others = page.realms.iter().filter(|realm| realm.name != self.realm);
            if let Some(own) = others.find(|realm| is_mirror_of(realm, state)) {
                return Err(refusal(
                    format!("this move goes to {}", own.name),
                    "check --realm",
                ));
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Whether the source is a promoted standby that may have missed both a cutover and the
    /// following rollback. Each of the two increments the mirror's generation, but so does each
    /// start of `run`.
    pub(crate) async fn may_have_missed_rollback(
        &self,
        db: &Client,
        state: &State,
        realm: &v1::Realm,
    ) -> RetryableResult<bool> {
        let is_behind = generation(realm) >= state.generation + 2;
        if !is_behind
            || !is_mirror_of(realm, state)
            || is_switched(realm)
            || !timeline::has_unhandled_failover(db).await?
        {
            return Ok(false);
        }
        self.was_switch_ever_attempted().await
    }

    /// Whether a migration has ever attempted the cutover to this realm. Only a cutover registers
    /// the migration's change feed consumer, so this checks for that consumer.
    pub(crate) async fn was_switch_ever_attempted(&self) -> RetryableResult<bool> {
        let request = v1::ListConsumersRequest {
            parent: self.realm.clone(),
            consistency: None,
        };
        let listed = self.client.list_consumers(request, &self.call).await?;
        Ok(listed.consumers.iter().any(|one| one.id == CONSUMER_NAME))
    }

    /// Opens the realm for writes (`switched`) or closes it, and returns the mirror's new
    /// generation.
    ///
    /// The caller must read `realm`, with its etag, before this function checks the phase. A
    /// rollback changes first the phase and then the etag. So a stalled process fails one of the
    /// two checks, and cannot reopen the realm.
    pub(crate) async fn set_mirror_switched(
        &self,
        db: &Client,
        state: &State,
        realm: v1::Realm,
        switched: bool,
        confirm: &str,
    ) -> RetryableResult<u64> {
        if State::read(db).await?.epoch != state.epoch {
            return Err(AttemptError::Passing(
                "another command has changed the phase".to_owned(),
            ));
        }
        let request = v1::SetMirrorRequest {
            name: realm.name,
            mirror: Some(v1::Mirror {
                source: state.mirror_source_name(),
                switched,
                ..v1::Mirror::default()
            }),
            etag: realm.etag,
            confirm: confirm.to_owned(),
            ..v1::SetMirrorRequest::default()
        };
        match self.client.set_mirror(request, &self.call).await {
            Ok(set) => {
                let generation = generation(&set.realm.unwrap_or_default());
                let sql = format!("UPDATE holdfast_move.state SET generation = {generation}");
                db.batch_execute(&sql).await?;
                if !switched {
                    timeline::allow_writes(db).await?;
                }
                Ok(generation)
            }
            Err(error) if error.reason == "ETAG_MISMATCH" => Err(AttemptError::Passing(error.to_string())),
            Err(error) if error.violations.iter().any(|wrong| wrong.field == "confirm") => Err(refusal(
                format!(
                    "{} has had accounts, which the move may overwrite or delete",
                    self.realm
                ),
                "use a new realm, or name this one with --confirm",
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// Streams the changes after a cursor. An empty cursor starts with a snapshot, and `None`
    /// starts now.
    pub(crate) async fn watch(&self, cursor: Option<&[u8]>) -> RetryableResult<Watch> {
        self.watch_from(cursor.map(|cursor| match cursor {
            [] => Start::Snapshot(v1::SnapshotStart {}),
            _ => Start::Cursor(cursor.to_vec().into()),
        }))
        .await
    }

    pub(crate) async fn watch_from(&self, start: Option<Start>) -> RetryableResult<Watch> {
        let request = v1::WatchAccountsRequest {
            parent: self.realm.clone(),
            start,
            include_accounts: true,
            include_secrets: true,
            consumer: CONSUMER_NAME.to_owned(),
            ..v1::WatchAccountsRequest::default()
        };
        Ok(self.client.watch_accounts(request, &self.call).await?)
    }

    /// A change feed message whose cursor is at the current end of the feed.
    pub(crate) async fn end_of_feed(&self) -> RetryableResult<v1::WatchAccountsResponse> {
        Ok(self.watch(None).await?.next().await?)
    }

    pub(crate) async fn register_consumer(&self) -> RetryableResult<Acknowledger> {
        let (realm, name) = (self.realm.clone(), CONSUMER_NAME.to_owned());
        Ok(
            Acknowledger::register(&self.client, realm, name, &self.call, self.notify)
                .await?
                .0,
        )
    }
}
