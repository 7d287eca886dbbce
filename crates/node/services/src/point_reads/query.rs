//! The steps of one point read, and the state from which it is answered.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_api::methods::Rpc;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::disclosure::DisclosesAccounts;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::lookup_cache::UncachedResponseFields;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_storage::engine::{EngineError, ReadFootprint, View};
use holdfast_storage::reading::{Reading, RowExpectation};
use holdfast_storage::schema::RowView;
use holdfast_types::{Millis, RealmId, Rejection};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::convert::time::timestamp;
use holdfast_wire::status::{Problem, Reason};
use prost::Message;

use crate::encoded::Encoded;
use crate::leader_reads::Read;

/// The request of a point read.
pub(crate) trait PointRead: Rpc + DisclosesAccounts {
    type Query: Query<Response = Self::Response>;

    /// Validates the request, and converts it to a query.
    fn query(&self) -> Result<Self::Query, Rejection>;
}

/// A well-formed point read. None of its steps waits.
pub(crate) trait Query: Send + Sync {
    type Response: Send;
    /// The data that the query reads from the rows.
    type Rows: Send;
    /// A hint for storage: whether a row that is missing from the cache is likely to exist on disk.
    const UNCACHED_ROW_HINT: RowExpectation;

    /// The query's realm, and how fresh the rows must be.
    fn scope(&self) -> (RealmId, Freshness);

    /// The account fields that the query returns. `None`: it returns no account.
    fn mask(&self) -> Option<&ReadMask>;

    /// Refuses a query that the realm's rules do not allow. Returns the response if it is cached.
    fn begin(&self, on: &ReadContext<'_>) -> Result<Option<Found<Self::Response>>, Failure>;

    /// Reads the rows. It may run several times, and early runs see uncached rows as absent, so it
    /// must have no side effects.
    fn read(&self, rows: &RowView, clock: Millis) -> Result<Self::Rows, EngineError>;

    /// Builds the response. It may be cached only if `warm` is set. `warm` computes the rows that
    /// the cached response depends on.
    fn finish(
        &self,
        rows: Self::Rows,
        on: &ReadContext<'_>,
        warm: ReadFootprintFn<'_>,
    ) -> Result<Found<Self::Response>, Failure>;
}

/// Computes which rows a read depends on, for caching. `None`: do not cache the response, because
/// rows that were not in the row cache are rarely read.
pub(crate) type ReadFootprintFn<'a> = Option<&'a dyn Fn() -> Option<ReadFootprint>>;

/// The response to a point read, and the expiry of its item.
pub(crate) struct Found<R> {
    pub(crate) response: ReadyResponse<R>,
    /// When the item in the response expires.
    pub(crate) end: Option<Millis>,
}

/// A finished response. The enum is kept small, because it is moved many times before it is sent.
pub(crate) enum ReadyResponse<R> {
    Built(Box<Encoded<R>>),
    /// An encoded response from the lookup cache. It has no account.
    Bytes(Bytes),
}

impl<R> From<Encoded<R>> for ReadyResponse<R> {
    fn from(response: Encoded<R>) -> Self {
        ReadyResponse::Built(Box::new(response))
    }
}

impl<R: Message + Default> ReadyResponse<R> {
    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            ReadyResponse::Built(response) => response.to_bytes(),
            ReadyResponse::Bytes(bytes) => bytes,
        }
    }

    pub(crate) fn into_response(self) -> Encoded<R> {
        match self {
            ReadyResponse::Built(response) => *response,
            ReadyResponse::Bytes(bytes) => R::decode(bytes).expect("this node has encoded it").into(),
        }
    }
}

/// The state from which reads are answered, and their caller.
pub(crate) struct ReadContext<'a> {
    pub(crate) calls: &'a Calls,
    pub(crate) call: &'a Call,
    pub(crate) fresh: FreshRows<'a>,
    /// The time against which the expiry of items is checked.
    pub(crate) clock: Millis,
    /// The consistency token of all answers.
    pub(crate) token: Bytes,
    check_time: OnceLock<Millis>,
    call_fields: OnceLock<UncachedResponseFields>,
}

pub(super) type PendingQueryRead<Q> = Reading<Result<Result<<Q as Query>::Rows, EngineError>, Failure>>;

/// The result of trying a read on the rows in memory.
pub(super) enum InMemoryReadOutcome<Q: Query> {
    Found(Found<Q::Response>),
    Missing(PendingQueryRead<Q>),
}

impl<'a> ReadContext<'a> {
    /// Waits until this node's state is fresh enough for `query`.
    pub(super) async fn of(calls: &'a Calls, call: &'a Call, query: &impl Query) -> Result<Self, Failure> {
        let (realm, freshness) = query.scope();
        let fresh = fresh_rows(&calls.shard, &realm, &freshness, call.deadline).await?;
        Ok(ReadContext {
            calls,
            call,
            clock: fresh.expiry_clock()?,
            token: fresh.token(),
            check_time: OnceLock::new(),
            call_fields: OnceLock::new(),
            fresh,
        })
    }

    /// The `check_time` to report in responses: the time at which sessions were found to be valid.
    pub(crate) fn check_time(&self) -> Millis {
        *self.check_time.get_or_init(|| self.clock.max(self.fresh.now()))
    }

    /// The per-call fields that are added to a cached response: the consistency token and the check
    /// time.
    pub(crate) fn call_fields(&self) -> &UncachedResponseFields {
        self.call_fields
            .get_or_init(|| UncachedResponseFields::new(&self.token, &timestamp(self.check_time())))
    }

    pub(super) fn begin<Q: Query>(&self, query: &Q) -> Result<InMemoryReadOutcome<Q>, Failure> {
        if let Some(found) = catch_panic(|| query.begin(self))?? {
            return Ok(InMemoryReadOutcome::Found(found));
        }
        let mut reading = Reading::for_read_request(Q::UNCACHED_ROW_HINT);
        reading.compute(&self.fresh.view, |view| self.read(query, view));
        if reading.has_unfetched_rows() {
            return Ok(InMemoryReadOutcome::Missing(reading));
        }
        self.finish(query, reading).map(InMemoryReadOutcome::Found)
    }

    pub(super) fn read<Q: Query>(
        &self,
        query: &Q,
        view: Arc<dyn View>,
    ) -> Result<Result<Q::Rows, EngineError>, Failure> {
        catch_panic(|| query.read(&self.fresh.rows_for(view, query.mask()), self.clock))
    }

    pub(super) fn finish<Q: Query>(
        &self,
        query: &Q,
        mut reading: PendingQueryRead<Q>,
    ) -> Result<Found<Q::Response>, Failure> {
        let rows = reading.take().expect("the reading is complete")?;
        let rows = rows.map_err(|error| self.calls.shard.stop_on_unreadable_row(&error))?;
        let footprint = || reading.footprint(&*self.fresh.view);
        let warm: ReadFootprintFn<'_> = reading.found_all_rows_in_cache().then_some(&footprint);
        catch_panic(|| query.finish(rows, self, warm))?
    }
}

/// Runs a step of one call, and catches a panic, which must not fail the other calls of its group.
pub(super) fn catch_panic<T>(step: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|_| panic_error().into())
}

/// The failure of a call that has panicked.
pub(crate) fn panic_error() -> Problem {
    let why = "the call has crashed; this is a bug in Holdfast, please report it";
    Problem::new(Reason::Internal, why)
}

/// The general path of a point read, which may wait for anything. It serves deferred calls, and
/// reads that another node has forwarded.
impl<M: PointRead> Read for M {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        self.answer_encoded(calls, call).await.map(Encoded::decoded)
    }

    async fn answer_encoded(self, calls: &Calls, call: &Call) -> Result<Encoded<Self::Response>, Failure> {
        let query = self.query()?;
        loop {
            let on = ReadContext::of(calls, call, &query).await?;
            let found = match on.begin(&query)? {
                InMemoryReadOutcome::Found(found) => found,
                InMemoryReadOutcome::Missing(reading) => {
                    let (bytes, mut readings) = (reading.bytes(), [reading]);
                    on.fresh
                        .fetch(&mut readings, bytes, |_, view| on.read(&query, view))
                        .await?;
                    let [reading] = readings;
                    on.finish(&query, reading)?
                }
            };
            if on.fresh.may_serve_expiring_items(found.end).await? {
                return Ok(found.response.into_response());
            }
        }
    }
}
