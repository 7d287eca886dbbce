//! The table of all public methods' handlers. The file of each service declares its own, with
//! [`handlers!`].

use bytes::Bytes;
use holdfast_api::methods::Method;
use holdfast_wire::v1;
use tonic::{Request, Status};

use super::Service;
use crate::batched_calls::{StartCallsFn, start_point_read_groups};
use crate::call_group::{CallFuture, Origin};
use crate::jobs::Job;
use crate::point_reads::{self, PointRead};
use crate::server::{Incoming, Outgoing};

/// Decodes a request, or refuses it with an error of the transport.
pub(crate) type DecodeJobFn = fn(Bytes) -> Result<Job, Status>;

/// How the calls of a method are answered.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Each call is a job, whether it comes alone or in a batch.
    Job(DecodeJobFn),
    PointRead {
        alone: fn(&Service, Request<Bytes>) -> CallFuture<'_, Bytes>,
        batched: StartCallsFn,
    },
    Stream(fn(Incoming) -> Outgoing),
}

/// The request of a method that has a handler. A method without one does not compile.
pub(crate) trait Handled {
    const HANDLER: Handler;
}

/// Declares the handlers of requests. A line is one of these:
///
/// ```text
/// mutate PutItemRequest, check;             ExecuteOnLeader; `check` validates the request
/// read ListItemsRequest;                    Read
/// point_read GetItemRequest;                PointRead
/// local GetStatusRequest;                   Local
/// stream ExportAccountsRequest, start;      the responses are a stream
/// duplex ImportAccountsRequest, start;      so are the requests
/// ```
macro_rules! handlers {
    (@ mutate $request:ident, $check:expr) => {
        $crate::handlers::Handler::Job(|bytes| {
            $crate::jobs::Job::of_mutation::<_, v1::$request>(bytes, |request| {
                let check: fn(v1::$request) -> Result<_, holdfast_types::Rejection> = $check;
                check(request).map(drop)
            })
        })
    };
    (@ read $request:ident) => {
        $crate::handlers::Handler::Job($crate::jobs::Job::of_read::<v1::$request>)
    };
    (@ point_read $request:ident) => {
        $crate::handlers::Handler::of_point_read::<v1::$request>()
    };
    (@ local $request:ident) => {
        $crate::handlers::Handler::Job($crate::jobs::Job::of_local::<v1::$request>)
    };
    (@ stream $request:ident, $start:expr) => {
        $crate::handlers::Handler::Stream(|call| call.server_streaming::<v1::$request, _>($start))
    };
    (@ duplex $request:ident, $start:expr) => {
        $crate::handlers::Handler::Stream(|call| call.streaming::<v1::$request, _>($start))
    };
    ($($way:ident $request:ident $(, $function:expr)?;)*) => {$(
        impl $crate::handlers::Handled for v1::$request {
            const HANDLER: $crate::handlers::Handler = handlers!(@ $way $request $(, $function)?);
        }
    )*};
}
pub(super) use handlers;

impl Handler {
    pub(crate) const fn of_point_read<M: PointRead + prost::Name>() -> Self {
        Handler::PointRead {
            alone: point_reads::answer_alone::<M>,
            batched: start_point_read_groups::<M>,
        }
    }

    pub(crate) fn of(method: &Method) -> Self {
        macro_rules! table {
            ($($request:ident)*) => { &[$(v1::$request::HANDLER),*] };
        }
        static ALL: &[Handler] = holdfast_api::with_all_requests!(table);
        ALL[method.number]
    }
}

impl Service {
    /// Answers a call without streams that has arrived alone.
    pub(crate) fn answer_alone(&self, method: &Method, request: Request<Bytes>) -> CallFuture<'_, Bytes> {
        match Handler::of(method) {
            Handler::Job(decode) => Box::pin(async move {
                let (origin, request) = Origin::of(request);
                self.run_job(decode(request)?, origin).await
            }),
            Handler::PointRead { alone, .. } => alone(self, request),
            Handler::Stream(_) => unreachable!("the server passes a stream to its own handler"),
        }
    }
}
