//! Admission control: limits how much work a node does concurrently.
//!
//! Under overload, an unbounded queue first makes a node slow and then gets it killed for lack of
//! memory. So work needs a permit. The number of permits is limited, and so is the memory for all
//! admitted work. If no permit is free, the work is refused immediately, with `RESOURCE_EXHAUSTED`
//! and a hint when to retry. Reads, mutations and streams are counted separately, so that a flood
//! of one kind does not starve the others. Raft's traffic needs no permit.
//!
//! An import uses all the memory that it is offered, and holds it while it yields to requests. So
//! all imports together get only a fraction of the budget.
//!
//! A small request can have a large response. A read that never waits holds memory for at most one
//! response per thread, until the transport accounts for it. A read that waits must first reserve
//! memory for its partial response, as a [`ResponseReservation`]. The size of rows on disk is not
//! known in advance, so the number of concurrent fetches is limited instead.

use std::sync::Arc;

use crate::config::LimitsSection;
use holdfast_api::methods::{self, Method};
use holdfast_markers::reached;
use holdfast_wire::status::Reason;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, TryAcquireError};

use crate::failure::Failure;
use crate::metric_definitions::ADMISSION_REFUSED_TOTAL;

/// All imports together may use `1 / IMPORT_MEMORY_SHARE_DIVISOR` of the memory budget.
const IMPORT_MEMORY_SHARE_DIVISOR: u32 = 4;
/// Responses that are still being built may use `1 / PARTIAL_RESPONSE_MEMORY_DIVISOR` of the memory
/// budget. They do not get all of it, because encoding copies them.
const PARTIAL_RESPONSE_MEMORY_DIVISOR: u32 = 2;
/// A partial response up to this size needs no reservation, so large ones cannot block small reads.
pub const UNRESERVED_RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The limit of concurrent row fetches is never lower than this, so that the disk stays busy even
/// with a small memory budget.
const CONCURRENT_ROW_FETCH_LIMIT_MIN: usize = 256;

/// A kind of work that needs a permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    /// A unary call that changes nothing.
    Read,
    /// A unary call that changes something.
    Write,
    /// An import or an export, for as long as it runs.
    Stream,
    /// A change stream, for as long as it runs. These are cheap, so they have a higher limit.
    Watch,
    /// Work that reserves memory but takes no concurrency slot. It is either a batch, whose calls
    /// get their own permits, or an import item that another node has admitted. If such items
    /// counted as writes, imports on other nodes could take all write permits.
    Item,
}

impl WorkKind {
    /// The permit that a method needs. `None`: no permit, so that operators can always act.
    pub const fn of(method: &Method) -> Option<WorkKind> {
        match method.permit {
            methods::Permit::Read => Some(WorkKind::Read),
            methods::Permit::Write => Some(WorkKind::Write),
            methods::Permit::Stream => Some(WorkKind::Stream),
            methods::Permit::Watch => Some(WorkKind::Watch),
            methods::Permit::Memory => Some(WorkKind::Item),
            methods::Permit::None | methods::Permit::Unspecified => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            WorkKind::Read => "read",
            WorkKind::Write => "write",
            WorkKind::Stream => "stream",
            WorkKind::Watch => "watch",
            WorkKind::Item => "item",
        }
    }
}

/// No permit is free. Nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

/// The pools of permits that limit a node's concurrent work.
#[derive(Debug)]
pub struct Admission {
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    /// The memory budget. In KiB, because a semaphore counts to 2^29 only.
    kibibytes: Arc<Semaphore>,
    kibibytes_max: u32,
    /// The part of `kibibytes` that imports may still use.
    imports: Arc<Semaphore>,
    /// KiB for partial responses. A separate pool, so large responses take no memory from requests.
    drafts: Arc<Semaphore>,
    /// Limits the rows that reads fetch from disk concurrently. It grows with the memory budget,
    /// because a row may be as large as a MiB.
    fetched_rows: Semaphore,
}

/// The memory reserved for a response that is still being built. It is released on drop.
#[derive(Debug, Default)]
pub struct ResponseReservation(Option<OwnedSemaphorePermit>);

/// The permit for one piece of work. It is released on drop.
#[derive(Debug)]
pub struct Permit {
    _count: Option<OwnedSemaphorePermit>,
    _bytes: OwnedSemaphorePermit,
}

impl Admission {
    /// Sizes the permit pools from the `[limits]` settings.
    pub fn new(limits: &LimitsSection) -> Self {
        let kibibytes_max = u32::try_from(limits.in_flight_bytes_max() / 1024)
            .unwrap_or(u32::MAX)
            .min(u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX));
        Admission {
            reads: Arc::new(Semaphore::new(limits.max_in_flight_reads)),
            writes: Arc::new(Semaphore::new(limits.max_in_flight_writes)),
            streams: Arc::new(Semaphore::new(limits.max_streams)),
            watches: Arc::new(Semaphore::new(limits.max_watches)),
            kibibytes: Arc::new(Semaphore::new(kibibytes_max as usize)),
            kibibytes_max,
            imports: Arc::new(Semaphore::new(
                (kibibytes_max / IMPORT_MEMORY_SHARE_DIVISOR) as usize,
            )),
            drafts: Arc::new(Semaphore::new(
                (kibibytes_max / PARTIAL_RESPONSE_MEMORY_DIVISOR) as usize,
            )),
            fetched_rows: Semaphore::new((kibibytes_max as usize / 256).max(CONCURRENT_ROW_FETCH_LIMIT_MIN)),
        }
    }

    /// Admits work of `bytes`, or fails immediately if no permit is free.
    pub fn admit(&self, work: WorkKind, bytes: usize) -> Result<Permit, Overloaded> {
        let counted = match work {
            WorkKind::Read => Some(&self.reads),
            WorkKind::Write => Some(&self.writes),
            WorkKind::Stream => Some(&self.streams),
            WorkKind::Watch => Some(&self.watches),
            WorkKind::Item => None,
        };
        let kibibytes = self.cost_kib(bytes);
        let count = counted.map(|counted| counted.clone().try_acquire_owned());
        let permits = count.transpose().and_then(|count| {
            Ok(Permit {
                _count: count,
                _bytes: self.kibibytes.clone().try_acquire_many_owned(kibibytes)?,
            })
        });
        permits.map_err(|error| {
            debug_assert_eq!(
                error,
                TryAcquireError::NoPermits,
                "the semaphores are never closed"
            );
            reached!("admission.overloaded");
            metrics::counter!(ADMISSION_REFUSED_TOTAL, "work" => work.name()).increment(1);
            Overloaded
        })
    }

    /// Reserves memory for more items of an admitted import. `None`: not enough is free.
    pub fn try_reserve_for_import(&self, bytes: usize) -> Option<Permit> {
        let kibibytes = self.cost_kib(bytes);
        let part = kibibytes.min(self.kibibytes_max / IMPORT_MEMORY_SHARE_DIVISOR);
        let part = self.imports.clone().try_acquire_many_owned(part).ok()?;
        let bytes = self.kibibytes.clone().try_acquire_many_owned(kibibytes).ok()?;
        Some(Permit {
            _count: Some(part),
            _bytes: bytes,
        })
    }

    /// Like [`Self::try_reserve_for_import`], but waits until the memory is free. The wait slows
    /// down only the caller of the stream. If the stream already holds memory, it must continue the
    /// work that holds it during the wait. Otherwise several streams could wait for each other's
    /// memory indefinitely.
    pub async fn reserve_for_import(&self, bytes: usize) -> Permit {
        let kibibytes = self.cost_kib(bytes);
        let unclosed = "the semaphores are never closed";
        let part = kibibytes.min(self.kibibytes_max / IMPORT_MEMORY_SHARE_DIVISOR);
        let part = self
            .imports
            .clone()
            .acquire_many_owned(part)
            .await
            .expect(unclosed);
        let bytes = self
            .kibibytes
            .clone()
            .acquire_many_owned(kibibytes)
            .await
            .expect(unclosed);
        Permit {
            _count: Some(part),
            _bytes: bytes,
        }
    }

    /// Grows the reservation of a partial response to `bytes`.
    ///
    /// # Errors
    /// `Overloaded` if the memory is not free. Waiting for it could deadlock two partial responses.
    pub fn grow_reservation(&self, draft: &mut ResponseReservation, bytes: usize) -> Result<(), Failure> {
        let held = draft.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let wanted = bytes
            .div_ceil(1024)
            .min((self.kibibytes_max / PARTIAL_RESPONSE_MEMORY_DIVISOR) as usize);
        if bytes <= UNRESERVED_RESPONSE_BYTES_MAX || wanted <= held {
            return Ok(());
        }
        let more = u32::try_from(wanted - held).unwrap_or(u32::MAX);
        let Ok(more) = self.drafts.clone().try_acquire_many_owned(more) else {
            metrics::counter!(ADMISSION_REFUSED_TOTAL, "work" => WorkKind::Read.name()).increment(1);
            let why = "this node is already building as many large answers as its memory allows; back off and \
                       retry, or ask for less at once";
            return Err(Failure::new(Reason::Overloaded, why));
        };
        match &mut draft.0 {
            Some(held) => held.merge(more),
            None => draft.0 = Some(more),
        }
        Ok(())
    }

    /// Waits until a read may fetch this many rows from disk. The read must not already hold such a
    /// permit, or it could deadlock.
    pub async fn acquire_fetch_permit(&self, rows: usize) -> SemaphorePermit<'_> {
        let rows = u32::try_from(rows.min(CONCURRENT_ROW_FETCH_LIMIT_MIN)).unwrap_or(u32::MAX);
        let permit = self.fetched_rows.acquire_many(rows).await;
        permit.expect("the semaphores are never closed")
    }

    /// The memory that a request costs: its message, and about as much again for the values decoded
    /// from it. A request that costs more than the whole budget takes all of it. Otherwise it would
    /// wait indefinitely, and block all requests behind it.
    fn cost_kib(&self, bytes: usize) -> u32 {
        u32::try_from(bytes / 512 + 1)
            .unwrap_or(u32::MAX)
            .min(self.kibibytes_max)
    }

    /// The permits in use and their limit, for each kind of work that is counted.
    pub fn in_flight(&self, limits: &LimitsSection) -> [(&'static str, usize, usize); 4] {
        [
            (WorkKind::Read, limits.max_in_flight_reads, &self.reads),
            (WorkKind::Write, limits.max_in_flight_writes, &self.writes),
            (WorkKind::Stream, limits.max_streams, &self.streams),
            (WorkKind::Watch, limits.max_watches, &self.watches),
        ]
        .map(|(work, limit, permits)| (work.name(), limit - permits.available_permits(), limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_refused_until_a_permit_is_free() {
        let limits = LimitsSection {
            max_in_flight_writes: 2,
            memory_budget_mib: 64,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let first = admission.admit(WorkKind::Write, 100).unwrap();
        let _second = admission.admit(WorkKind::Write, 100).unwrap();
        assert_eq!(admission.admit(WorkKind::Write, 100).unwrap_err(), Overloaded);
        // Reads have their own permits, so writes cannot use them up.
        assert!(admission.admit(WorkKind::Read, 100).is_ok());
        assert_eq!(admission.in_flight(&limits)[1], ("write", 2, 2));
        drop(first);
        assert!(admission.admit(WorkKind::Write, 100).is_ok());
    }

    #[test]
    fn bytes_are_limited_too() {
        let limits = LimitsSection {
            memory_budget_mib: 64,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let held: Vec<_> = (0..100)
            .map_while(|_| admission.admit(WorkKind::Read, 1024 * 1024).ok())
            .collect();
        // Of the 16 MiB in total, each message of 1 MiB takes 2 MiB and 1 KiB. So the eighth does
        // not fit.
        assert_eq!(held.len(), 7);
        assert!(admission.admit(WorkKind::Write, 4 * 1024 * 1024).is_err());
        drop(held);
        assert!(admission.admit(WorkKind::Write, 4 * 1024 * 1024).is_ok());
    }

    #[tokio::test]
    async fn a_request_above_the_budget_is_admitted_alone() {
        let limits = LimitsSection {
            memory_budget_mib: 64,
            max_message_bytes: 16 * 1024 * 1024,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let large = admission.reserve_for_import(limits.max_message_bytes).await;
        assert!(admission.try_reserve_for_import(1).is_none());
        drop(large);
        assert!(admission.admit(WorkKind::Write, limits.max_message_bytes).is_ok());
    }

    #[tokio::test]
    async fn imports_leave_most_of_the_memory_to_requests() {
        let limits = LimitsSection {
            memory_budget_mib: 64,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let jobs: Vec<_> = std::iter::from_fn(|| admission.try_reserve_for_import(512 << 10)).collect();
        let mut next = std::pin::pin!(admission.reserve_for_import(512 << 10));
        assert!(futures::poll!(&mut next).is_pending());
        assert!(admission.admit(WorkKind::Write, 4 << 20).is_ok());
        drop(jobs);
        assert!(futures::poll!(&mut next).is_ready());
    }

    #[test]
    fn large_drafts_are_limited_and_harm_no_other_work() {
        let limits = LimitsSection {
            memory_budget_mib: 64,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let mut drafts: Vec<_> = (0..2).map(|_| ResponseReservation::default()).collect();
        for bytes in [1 << 20, 4 << 20, 2 << 20] {
            for draft in &mut drafts {
                admission.grow_reservation(draft, bytes).unwrap();
            }
        }
        let mut next = ResponseReservation::default();
        admission
            .grow_reservation(&mut next, UNRESERVED_RESPONSE_BYTES_MAX)
            .unwrap();
        let refusal = admission
            .grow_reservation(&mut next, UNRESERVED_RESPONSE_BYTES_MAX + 1)
            .unwrap_err();
        assert_eq!(refusal.reason(), Reason::Overloaded);
        assert!(admission.admit(WorkKind::Write, 4 << 20).is_ok());
        drop(drafts);
        // A single partial response may exceed the whole pool.
        admission.grow_reservation(&mut next, 100 << 20).unwrap();
    }

    #[test]
    fn items_from_other_nodes_do_not_use_permits_of_mutations() {
        let limits = LimitsSection {
            max_in_flight_writes: 1,
            ..LimitsSection::default()
        };
        let admission = Admission::new(&limits);
        let items: Vec<_> = (0..100).map(|_| admission.admit(WorkKind::Item, 100)).collect();
        assert!(items.iter().all(Result::is_ok));
        assert!(admission.admit(WorkKind::Write, 100).is_ok());
    }
}
