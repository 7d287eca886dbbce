//! The requests that a node can forward to the leader, and their properties.
//!
//! A public request is forwardable if the `route` option of its method says so, and the method's
//! other options give its properties. A *step* is an internal request that a node sends for a
//! stream or for itself. Steps are listed here. `forward` in `holdfast-node-services` executes both
//! kinds, and does not compile until each implements `ExecuteOnLeader` or `Read`.

use bytes::Bytes;
use holdfast_api::methods::{Callers, Effect, IMPORT_ACCOUNTS, Rpc, realm_of};
use holdfast_node_base::admission::WorkKind;
use holdfast_types::RealmId;
use holdfast_wire::{internal, v1};
use prost::{DecodeError, Message};

/// A request that a node can forward to the leader.
pub trait Forwardable: Message + Default + Clone + Sync + 'static {
    /// The response message.
    type Response: Message + Default;
    /// The request's name on the wire. Nodes of other releases rely on it.
    const NAME: &'static str;
    /// The roles that may send the request.
    const CALLERS: Callers;
    /// Whether the request is idempotent, so that a retry is safe.
    const IDEMPOTENT: bool;
    /// The kind of admission permit that the leader takes before it executes the forwarded request.
    const WORK: Option<WorkKind>;

    /// The realm that the request addresses.
    fn addressed_realm(&self) -> Option<RealmId>;
}

/// A type-erased request to the leader, so that the forwarding code is compiled only once.
pub trait TypeErasedRequest: Send {
    /// The request's [`Forwardable::NAME`].
    fn name(&self) -> &'static str;
    /// The encoded request.
    fn encoded(&self) -> Vec<u8>;
    /// Decodes and stores the leader's response.
    fn set_response(&mut self, answer: Bytes) -> Result<(), DecodeError>;
}

/// A request, and its response once there is one.
pub(crate) struct RequestAndResponse<'m, M: Forwardable> {
    pub(crate) request: &'m M,
    /// The response. `None` until the request has succeeded.
    pub(crate) response: Option<M::Response>,
}

impl<'m, M: Forwardable> RequestAndResponse<'m, M> {
    /// Wraps a request that has no response yet.
    pub(crate) fn of(request: &'m M) -> Self {
        RequestAndResponse {
            request,
            response: None,
        }
    }
}

impl<M: Forwardable> TypeErasedRequest for RequestAndResponse<'_, M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn encoded(&self) -> Vec<u8> {
        self.request.encode_to_vec()
    }

    fn set_response(&mut self, answer: Bytes) -> Result<(), DecodeError> {
        self.response = Some(M::Response::decode(answer)?);
        Ok(())
    }
}

macro_rules! method {
    (AnyNode $($method:tt)*) => {};
    (ChosenNode $($method:tt)*) => {};
    ($route:ident $name:ident($request:ident) -> $response:ident, $($rest:tt)*) => {
        impl Forwardable for v1::$request {
            type Response = v1::$response;
            const NAME: &'static str = Self::METHOD.name;
            const CALLERS: Callers = Self::METHOD.callers;
            const IDEMPOTENT: bool = !matches!(Self::METHOD.effect, Effect::Unrepeatable);
            const WORK: Option<WorkKind> = WorkKind::of(Self::METHOD);

            fn addressed_realm(&self) -> Option<RealmId> {
                self.realm()
            }
        }
    };
}

holdfast_api::for_each_unary_method!(method);

/// Calls a macro once for each internal request, with its response type, its callers, its permit
/// and the name of its realm. Each of these requests must be idempotent.
#[macro_export]
macro_rules! for_each_step {
    ($each:ident) => {
        $each! { ImportSteps -> v1::ImportResultBatch, IMPORT_ACCOUNTS.callers, Some(WorkKind::Item),
        |steps| Some(&steps.options.as_ref()?.parent) }
        // The following requests need no admission permit, because a stream or a node sends only
        // one at a time.
        $each! { ImportCheckpoint -> internal::ImportState, IMPORT_ACCOUNTS.callers, None,
        |checkpoint| Some(&checkpoint.parent) }
        $each! { BackupStep -> v1::RecordBackupResponse, Callers::All, None, |_| None }
        // This request is idempotent, because a retry overwrites the same audit rows with the same
        // values.
        $each! { AuditStep -> internal::AuditReply, Callers::All, None, |_| None }
    };
}

macro_rules! step {
    ($step:ident -> $response:ty, $callers:expr, $work:expr, $parent:expr) => {
        impl Forwardable for internal::$step {
            type Response = $response;
            const NAME: &'static str = concat!("holdfast.internal.v1.", stringify!($step));
            const CALLERS: Callers = $callers;
            const IDEMPOTENT: bool = true;
            const WORK: Option<WorkKind> = $work;

            fn addressed_realm(&self) -> Option<RealmId> {
                let parent: fn(&Self) -> Option<&String> = $parent;
                realm_of(&[parent(self)?])
            }
        }
    };
}

for_each_step!(step);

#[cfg(test)]
mod tests {
    use holdfast_types::Role::{Application, Login};

    use super::*;

    fn name_and_callers<M: Forwardable>() -> (&'static str, Callers) {
        (M::NAME, M::CALLERS)
    }

    #[test]
    fn requests_keep_their_names_and_their_roles() {
        let importers = Callers::With(&[Application, Login]);
        let found = [
            name_and_callers::<v1::CreateAccountRequest>(),
            name_and_callers::<v1::GetAccessRequest>(),
            name_and_callers::<internal::ImportSteps>(),
            name_and_callers::<internal::ImportCheckpoint>(),
            name_and_callers::<internal::BackupStep>(),
            name_and_callers::<internal::AuditStep>(),
        ];
        let promised = [
            ("holdfast.v1.AccountService/CreateAccount", importers),
            ("holdfast.v1.AccessService/GetAccess", Callers::With(&[])),
            ("holdfast.internal.v1.ImportSteps", importers),
            ("holdfast.internal.v1.ImportCheckpoint", importers),
            ("holdfast.internal.v1.BackupStep", Callers::All),
            ("holdfast.internal.v1.AuditStep", Callers::All),
        ];
        assert_eq!(found, promised);
    }
}
