//! Where a stream of changes begins, and which realm it follows.

use crate::call::Call;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::purged::LiveOrPurgedRealm;
use holdfast_node_shard::reads::FreshView;
use holdfast_node_shard::{SHARD, Shard};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_storage::schema::consumer;
use holdfast_types::{
    FieldViolation, Millis, Realm, RealmId, RealmNumber, Rejection, Role, SnapshotDelivery, Stamp,
    StreamPosition,
};
use holdfast_wire::convert::changes::{
    CONSISTENCY_TOKEN_FIELD_NAME, CURSOR_FIELD, Filter, Start, WatchAccounts,
};

use super::feed::Feed;
use super::logs::StreamLogs;
use crate::streams::secrets::SecretReader;

/// What a stream sends first.
pub(super) enum StreamStart {
    Changes(Box<Feed>),
    /// The realm is purged, so the stream only sends its purges.
    Ending(StreamPosition),
}

/// The realm and the filter of a stream, which are fixed for its lifetime.
pub(super) struct Subscription {
    name: RealmId,
    number: RealmNumber,
    pub(super) filter: Filter,
    pub(super) include_accounts: bool,
    pub(super) consumer: String,
}

impl Subscription {
    /// Validates a request against this view, and determines where its stream begins.
    pub(super) fn open(
        shard: &Shard,
        fresh: &FreshView,
        watch: WatchAccounts,
        call: &Call,
    ) -> Result<(StreamStart, Self), Failure> {
        let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
        let cursor = match &watch.start {
            Start::Cursor(cursor) => Some(cursor.clone()),
            _ => None,
        };
        let meant = (&watch.realm, cursor.as_ref().map(|cursor| cursor.realm));
        let known = LiveOrPurgedRealm::find(shard, &fresh.view, meant, (&call.caller, &[Role::Pipeline]))?;
        let number = known.number();
        let is_registered = !watch.consumer.is_empty()
            && consumer::read(&*fresh.view, number, &watch.consumer)
                .map_err(unreadable)?
                .stamp
                .is_some();
        if let Some(cursor) = &cursor {
            let belongs = (cursor.cluster, cursor.shard, cursor.realm)
                == (shard.node.cluster_id_prefix(), SHARD, number);
            check_position_origin(CURSOR_FIELD, belongs, cursor.position.index <= fresh.index + 1)?;
        } else if !is_registered {
            // A deleted realm serves only existing consumers, because they must still delete their
            // copies of its accounts.
            known.require_in_use()?;
        }
        let subscription = Subscription {
            name: watch.realm,
            number,
            filter: watch.filter.clone(),
            include_accounts: watch.include_accounts,
            consumer: watch.consumer,
        };
        let LiveOrPurgedRealm::Present(realm) = known else {
            let begun = cursor
                .map(|cursor| cursor.position)
                .filter(StreamPosition::is_of_purged_realm);
            let position = begun.unwrap_or(StreamPosition::ending(
                fresh.index + 1,
                SnapshotDelivery::Through(None),
            ));
            return Ok((StreamStart::Ending(position), subscription));
        };
        let mut feed = Box::new(Feed {
            position: first_position(shard, fresh, &realm.value, &watch.filter, watch.start)?,
            secrets: watch
                .include_secrets
                .then(|| SecretReader::open(shard, &realm, &call.caller))
                .transpose()?,
            realm,
            caller: call.caller.clone(),
            filter: watch.filter,
            include_accounts: watch.include_accounts,
            is_registered,
            purges_after: cursor.as_ref().map_or(Stamp(0), |cursor| cursor.purges_after),
            changes: Vec::new(),
            bytes: 0,
            complete: Millis(0),
        });
        // A stream that resumes a snapshot may have a narrower filter than the stream that began
        // it, and may therefore miss purges.
        let lacks_earlier_purges = match feed.position.accounts.is_complete() {
            true => cursor.is_none(),
            false => !feed.snapshot_includes_all_account_states() && feed.purges_after.millis() == Millis(0),
        };
        if lacks_earlier_purges {
            let log = ChangeLog::open(&*fresh.view, SHARD, fresh.index).map_err(unreadable)?;
            feed.purges_after = log
                .stamp_before(feed.position.index, feed.position.sequence)
                .map_err(unreadable)?;
        }
        Ok((StreamStart::Changes(feed), subscription))
    }

    /// The current state of the stream's realm. Fails if the caller may no longer watch it.
    pub(super) fn realm(&self, shard: &Shard, call: &Call) -> Result<LiveOrPurgedRealm, Failure> {
        let meant = (&self.name, Some(self.number));
        LiveOrPurgedRealm::find(
            shard,
            &shard.group.view(),
            meant,
            (&call.caller, &[Role::Pipeline]),
        )
    }
}

/// The position at which a stream begins, if all changes after it are still kept.
fn first_position(
    shard: &Shard,
    fresh: &FreshView,
    realm: &Realm,
    filter: &Filter,
    start: Start,
) -> Result<StreamPosition, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let logs = StreamLogs::open(&*fresh.view, fresh.index, filter).map_err(unreadable)?;
    let with = |index: u64, accounts| StreamPosition {
        index,
        sequence: 0,
        accounts,
    };
    let next = fresh.index + 1;
    let position = match start {
        Start::Now => with(next, SnapshotDelivery::All),
        Start::Snapshot => with(next, SnapshotDelivery::Through(None)),
        Start::Time(time) => {
            if time < logs.retained_since().map_err(unreadable)? {
                return Err(logs.expired(shard, None));
            }
            let first = shard
                .read_applied(holdfast_storage::schema::clock::corrections)?
                .stamp_at(time);
            match logs.first_since(first).map_err(unreadable)? {
                Some(place) => StreamPosition {
                    sequence: place.sequence,
                    ..with(place.index, SnapshotDelivery::All)
                },
                // No change is that recent yet. The start time may be in the future, for example if
                // the caller's clock is ahead.
                None => with(next, SnapshotDelivery::Since(time)),
            }
        }
        Start::Token(token) => {
            let belongs = token.cluster == shard.node.cluster_id_prefix()
                && token.shard == SHARD
                && token.realm == realm.number;
            check_position_origin(CONSISTENCY_TOKEN_FIELD_NAME, belongs, token.index < next)?;
            with(token.index + 1, SnapshotDelivery::All)
        }
        Start::Cursor(cursor) => cursor.position,
    };
    if logs.have_lost(position.index) {
        return Err(logs.expired(shard, Some(position.index)));
    }
    Ok(position)
}

/// Fails if a cursor or token was not issued by this cluster for this realm, or if it is ahead of
/// the cluster's log.
fn check_position_origin(field: &str, belongs: bool, reached: bool) -> Result<(), Rejection> {
    let wrong = if !belongs {
        "belongs to another cluster or realm"
    } else if !reached {
        "is ahead of this cluster, which was restored from an older copy; begin with a snapshot"
    } else {
        return Ok(());
    };
    Err(Rejection::Invalid(vec![FieldViolation::new(field, wrong)]))
}
