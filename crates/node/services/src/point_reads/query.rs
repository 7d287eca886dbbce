//! The steps of one point read, and the state from which it is answered.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_api::encoded::Encoded;
use holdfast_api::methods::Rpc;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::access::shown::Shows;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_node_write::feature_level::require_available;
use holdfast_storage::engine::{EngineError, Footprint, View};
use holdfast_storage::reading::{Likely, Reading};
use holdfast_storage::schema::RowView;
use holdfast_types::{Feature, Millis, RealmId, Rejection};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::status::{Problem, Reason};
use prost::Message;

use crate::leader_reads::Read;

/// The request of a point read.
pub(crate) trait PointRead: Rpc + Shows {
    type Query: Query<Response = Self::Response>;

    /// Checks its form.
    fn query(&self) -> Result<Self::Query, Rejection>;

    /// The feature without which a node of an earlier release would ignore one of its fields.
    fn feature(&self) -> Option<Feature> {
        None
    }
}

/// A well-formed point read. None of its steps waits.
pub(crate) trait Query: Send + Sync {
    type Response: Send;
    /// What it finds in the rows.
    type Rows: Send;
    /// What to expect of a row that needs a file.
    const LIKELY: Likely;

    /// Its realm, and how fresh the rows must be.
    fn scope(&self) -> (RealmId, Freshness);

    /// The fields of accounts that it returns. `None`: it returns no account.
    fn mask(&self) -> Option<&ReadMask>;

    /// Refuses what the realm's rules do not allow. Returns the answer if a cache has it.
    fn begin(&self, on: &Source<'_>) -> Result<Option<Found<Self::Response>>, Failure>;

    /// Reads the rows. It may be called again, and may miss rows, so it must have no effects.
    fn read(&self, rows: &RowView, clock: Millis) -> Result<Self::Rows, EngineError>;

    /// Makes the answer, and may offer it to a cache if the rows were [`Warm`].
    fn finish(
        &self,
        rows: Self::Rows,
        on: &Source<'_>,
        warm: Warm<'_>,
    ) -> Result<Found<Self::Response>, Failure>;
}

/// Makes the footprint of a read's rows. `None`: they have needed a file, so they are rarely read.
pub(crate) type Warm<'a> = Option<&'a dyn Fn() -> Option<Footprint>>;

/// The answer to a point read.
pub(crate) struct Found<R> {
    pub(crate) response: Ready<R>,
    /// When what it shows expires.
    pub(crate) end: Option<Millis>,
}

/// A response. It is small, because it is moved many times on its way out.
pub(crate) enum Ready<R> {
    Built(Box<Encoded<R>>),
    /// From a cache. It has no account.
    Bytes(Bytes),
}

impl<R> From<Encoded<R>> for Ready<R> {
    fn from(response: Encoded<R>) -> Self {
        Ready::Built(Box::new(response))
    }
}

impl<R: Message + Default> Ready<R> {
    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            Ready::Built(response) => response.encode_to_vec().into(),
            Ready::Bytes(bytes) => bytes,
        }
    }

    pub(crate) fn into_response(self) -> Encoded<R> {
        match self {
            Ready::Built(response) => *response,
            Ready::Bytes(bytes) => R::decode(bytes).expect("this node has encoded it").into(),
        }
    }
}

/// The state from which reads are answered, and their caller.
pub(crate) struct Source<'a> {
    pub(crate) calls: &'a Calls,
    pub(crate) call: &'a Call,
    pub(crate) fresh: FreshRows<'a>,
    /// The time that decides what has expired.
    pub(crate) clock: Millis,
    /// The consistency token of all answers.
    pub(crate) token: Bytes,
    check_time: std::sync::OnceLock<Millis>,
}

pub(super) type ReadingOf<Q> = Reading<Result<Result<<Q as Query>::Rows, EngineError>, Failure>>;

/// How far a read gets without waiting.
pub(super) enum Begun<Q: Query> {
    Found(Found<Q::Response>),
    Missing(ReadingOf<Q>),
}

impl<'a> Source<'a> {
    /// Waits until this node's state is fresh enough for `query`.
    pub(super) async fn of(
        calls: &'a Calls,
        call: &'a Call,
        query: &impl Query,
        feature: Option<Feature>,
    ) -> Result<Self, Failure> {
        if let Some(feature) = feature {
            Box::pin(require_available(&calls.shard, feature, call.deadline)).await?;
        }
        let (realm, freshness) = query.scope();
        let fresh = fresh_rows(&calls.shard, &realm, &freshness, call.deadline).await?;
        Ok(Source {
            calls,
            call,
            clock: fresh.expiry_clock()?,
            token: fresh.token(),
            check_time: std::sync::OnceLock::new(),
            fresh,
        })
    }

    /// The time at which these reads have found their sessions in use.
    pub(crate) fn check_time(&self) -> Millis {
        *self.check_time.get_or_init(|| self.clock.max(self.fresh.now()))
    }

    pub(super) fn begin<Q: Query>(&self, query: &Q) -> Result<Begun<Q>, Failure> {
        if let Some(found) = isolated(|| query.begin(self))?? {
            return Ok(Begun::Found(found));
        }
        let mut reading = Reading::for_a_read(Q::LIKELY);
        reading.compute(&self.fresh.view, |view| self.read(query, view));
        if reading.has_guesses() {
            return Ok(Begun::Missing(reading));
        }
        self.finish(query, reading).map(Begun::Found)
    }

    pub(super) fn read<Q: Query>(
        &self,
        query: &Q,
        view: Arc<dyn View>,
    ) -> Result<Result<Q::Rows, EngineError>, Failure> {
        isolated(|| query.read(&self.fresh.rows_for(view, query.mask()), self.clock))
    }

    pub(super) fn finish<Q: Query>(
        &self,
        query: &Q,
        mut reading: ReadingOf<Q>,
    ) -> Result<Found<Q::Response>, Failure> {
        let rows = reading.take().expect("the reading is complete")?;
        let rows = rows.map_err(|error| self.calls.shard.stop_on_unreadable_row(&error))?;
        let footprint = || reading.footprint(&*self.fresh.view);
        let warm: Warm<'_> = (!reading.is_cold()).then_some(&footprint);
        isolated(|| query.finish(rows, self, warm))?
    }
}

/// Runs a step of one call. A panic must not fail the other calls of its frame.
pub(super) fn isolated<T>(step: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|_| crashed().into())
}

/// The failure of a call that has panicked.
pub(crate) fn crashed() -> Problem {
    let why = "the call has crashed; this is a bug in Holdfast, please report it";
    Problem::new(Reason::Internal, why)
}

/// One read that may wait for anything: the third phase, and the read of another node.
impl<M: PointRead> Read for M {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        self.answer_encoded(calls, call).await.map(Encoded::decoded)
    }

    async fn answer_encoded(self, calls: &Calls, call: &Call) -> Result<Encoded<Self::Response>, Failure> {
        let (feature, query) = (self.feature(), self.query()?);
        loop {
            let on = Source::of(calls, call, &query, feature).await?;
            let found = match on.begin(&query)? {
                Begun::Found(found) => found,
                Begun::Missing(reading) => {
                    let (bytes, mut readings) = (reading.bytes(), [reading]);
                    on.fresh
                        .fetch(&mut readings, bytes, |_, view| on.read(&query, view))
                        .await?;
                    let [reading] = readings;
                    on.finish(&query, reading)?
                }
            };
            if on.fresh.may_serve(found.end).await? {
                return Ok(found.response.into_response());
            }
        }
    }
}
