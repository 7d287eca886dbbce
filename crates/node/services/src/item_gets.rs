//! GetItem and LookupItem. LookupItem is how sessions are checked.

use holdfast_accounts::{self as accounts, ItemKeyLookup, View as _};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_storage::engine::EngineError;
use holdfast_storage::reading::RowExpectation;
use holdfast_storage::schema::RowView;
use holdfast_types::{Account, ItemObstacle, Millis, RealmId, Rejection};
use holdfast_wire::convert::accounts::{state, to_message};
use holdfast_wire::convert::items::{self as messages, GetItems, LookupItem};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::convert::time::timestamp;
use holdfast_wire::status::Problem;
use holdfast_wire::v1;

use crate::encoded::Encoded;
use crate::item_reads::{
    ReadItem, declared_collection, found_or_error, invalid, read_item, realm_of, require_readable,
};
use crate::point_reads::{Found, PointRead, Query, ReadContext, ReadFootprintFn, ReadyResponse};

impl PointRead for v1::GetItemRequest {
    type Query = GetItems;

    fn query(&self) -> Result<GetItems, Rejection> {
        messages::get_item(self.clone())
    }
}

impl Query for GetItems {
    type Response = v1::GetItemResponse;
    type Rows = ReadItem;
    const UNCACHED_ROW_HINT: RowExpectation = RowExpectation::Present;

    fn scope(&self) -> (RealmId, Freshness) {
        (realm_of(self), self.freshness)
    }

    fn mask(&self) -> Option<&ReadMask> {
        None
    }

    fn begin(&self, on: &ReadContext<'_>) -> Result<Option<Found<Self::Response>>, Failure> {
        require_readable(on.calls, on.call, &on.fresh, self, |_| "name".to_owned()).map(|()| None)
    }

    fn read(&self, rows: &RowView, clock: Millis) -> Result<Self::Rows, EngineError> {
        read_item(rows, &self.keys[0], clock)
    }

    fn finish(
        &self,
        rows: Self::Rows,
        on: &ReadContext<'_>,
        _: ReadFootprintFn<'_>,
    ) -> Result<Found<Self::Response>, Failure> {
        let (account, item) = found_or_error(rows.visible(&on.fresh))?;
        let item = item.ok_or_else(|| Problem::of_item(ItemObstacle::Absent))?;
        let (name, end) = (
            messages::item_name(&self.realm, &account, &self.keys[0].place),
            item.expire_time,
        );
        let response = v1::GetItemResponse {
            item: Some(on.fresh.item_message(name, &self.keys[0].place, item)),
            consistency_token: on.token.clone(),
        };
        Ok(Found {
            response: Encoded::from(response).into(),
            end,
        })
    }
}

impl PointRead for v1::LookupItemRequest {
    type Query = LookupItem;

    fn query(&self) -> Result<LookupItem, Rejection> {
        messages::lookup_item(self)
    }
}

impl Query for LookupItem {
    type Response = v1::LookupItemResponse;
    /// The item, and its account if the request has a mask.
    type Rows = (ItemKeyLookup, Option<Box<Account>>);
    const UNCACHED_ROW_HINT: RowExpectation = RowExpectation::Absent;

    fn scope(&self) -> (RealmId, Freshness) {
        (self.realm.clone(), self.freshness)
    }

    fn mask(&self) -> Option<&ReadMask> {
        self.mask.as_ref()
    }

    fn begin(&self, on: &ReadContext<'_>) -> Result<Option<Found<Self::Response>>, Failure> {
        let (shard, name) = (&on.calls.shard, &self.place.collection);
        let rules = declared_collection(&on.fresh, name, false, || "collection".to_owned())?;
        collections::require(
            shard,
            &on.call.caller,
            on.fresh.realm(),
            name,
            CollectionAccess::Read,
        )?;
        if rules.of_realm.is_some() {
            let why = format!("\"{name}\" belongs to the realm, so get its items with `-` as the account");
            return Err(invalid("collection", why).into());
        }
        if !rules.unique_keys {
            let why = format!("\"{name}\" has no unique keys, so only their accounts lead to its items");
            return Err(invalid("collection", why).into());
        }
        if self.mask.is_some() {
            return Ok(None);
        }
        let known = shard
            .lookups
            .get(&on.fresh, &self.place, on.clock, || on.call_fields());
        Ok(known.map(|(bytes, end)| Found {
            response: ReadyResponse::Bytes(bytes),
            end,
        }))
    }

    fn read(&self, rows: &RowView, clock: Millis) -> Result<Self::Rows, EngineError> {
        let keyed = accounts::look_up_item(rows, rows.realm(), &self.place, clock)?;
        let account = match (&keyed, &self.mask) {
            (ItemKeyLookup::Item(id, ..) | ItemKeyLookup::Inactive(id, ..), Some(_)) => {
                rows.account(id)?.map(|row| Box::new(row.value))
            }
            _ => None,
        };
        Ok((keyed, account))
    }

    fn finish(
        &self,
        (keyed, account): Self::Rows,
        on: &ReadContext<'_>,
        warm: ReadFootprintFn<'_>,
    ) -> Result<Found<Self::Response>, Failure> {
        // The cache answers all requests alike, so it must have nothing that some may not get.
        let is_cacheable = self.mask.is_none() && matches!(keyed, ItemKeyLookup::Item(..));
        let (id, account_state, item) = match keyed {
            ItemKeyLookup::Item(id, account_state, item) => (id, account_state, item),
            ItemKeyLookup::Inactive(id, account_state, item)
                if self.include_inactive || !on.fresh.hides_inactive_owners() =>
            {
                (id, account_state, item)
            }
            ItemKeyLookup::Inactive(..) | ItemKeyLookup::Nothing => {
                return Err(Problem::of_item(ItemObstacle::Absent).into());
            }
            ItemKeyLookup::Moving => return Err(Rejection::ItemsMoving.into()),
        };
        let (name, end) = (
            messages::item_name(&self.realm, &id, &self.place),
            item.expire_time,
        );
        let rules = on.fresh.realm().config.collections.get(&self.place.collection);
        let masked = self.mask.as_ref().zip(account);
        let item = on.fresh.item_message(name, &self.place, item);
        let check_time = item.session.as_ref().map(|_| timestamp(on.check_time()));
        let mut response = v1::LookupItemResponse {
            item: Some(item),
            account_id: id.as_str().to_owned(),
            account_state: state(account_state).into(),
            account: masked.map(|(mask, account)| mask.apply(to_message(&self.realm, *account))),
            is_session: rules.is_some_and(|rules| rules.sessions),
            ..v1::LookupItemResponse::default()
        };
        if is_cacheable && let Some(rows) = warm.and_then(|footprint| footprint()) {
            on.calls
                .shard
                .lookups
                .put(&on.fresh, &self.place, &response, end, rows);
        }
        (response.consistency_token, response.check_time) = (on.token.clone(), check_time);
        Ok(Found {
            response: Encoded::from(response).into(),
            end,
        })
    }
}
