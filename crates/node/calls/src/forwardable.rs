//! The requests that a node can forward to the leader, and what is declared about each.
//!
//! A public request is forwardable if the `route` of its method says so, and the method's other
//! options say the rest. A *step* is a request that a node sends on behalf of a stream or of
//! itself. Steps are listed here. `forward` in `holdfast-node-services` carries both out, and does
//! not compile until each has its implementation of `OnLeader` or `Read`.

use bytes::Bytes;
use holdfast_api::methods::{Callers, Effect, IMPORT_ACCOUNTS, Rpc, realm_of};
use holdfast_node_base::admission::Work;
use holdfast_types::RealmId;
use holdfast_wire::{internal, v1};
use prost::{DecodeError, Message};

/// A request that a node can forward to the leader.
pub trait Forwardable: Message + Default + Clone + Sync + 'static {
    /// The answer.
    type Response: Message + Default;
    /// The name that nodes use for it. Nodes of other releases rely on it.
    const NAME: &'static str;
    /// Who may send it.
    const CALLERS: Callers;
    /// Whether sending it twice has only one effect.
    const REPEATABLE: bool;
    /// The permit that it needs on the leader if another node forwards it.
    const WORK: Option<Work>;

    /// The realm that it is about.
    fn about(&self) -> Option<RealmId>;
}

/// A request to the leader without its types, so that the code around it is compiled only once.
pub trait Question: Send {
    /// Its [`Forwardable::NAME`].
    fn name(&self) -> &'static str;
    /// The request as it is sent.
    fn encoded(&self) -> Vec<u8>;
    /// Reads and keeps the leader's answer.
    fn answered(&mut self, answer: Bytes) -> Result<(), DecodeError>;
}

/// A request, and its response once there is one.
pub struct Exchange<'m, M: Forwardable> {
    pub(crate) request: &'m M,
    pub response: Option<M::Response>,
}

impl<'m, M: Forwardable> Exchange<'m, M> {
    pub fn of(request: &'m M) -> Self {
        Exchange {
            request,
            response: None,
        }
    }
}

impl<M: Forwardable> Question for Exchange<'_, M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn encoded(&self) -> Vec<u8> {
        self.request.encode_to_vec()
    }

    fn answered(&mut self, answer: Bytes) -> Result<(), DecodeError> {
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
            const REPEATABLE: bool = !matches!(Self::METHOD.effect, Effect::Unrepeatable);
            const WORK: Option<Work> = Work::of(Self::METHOD);

            fn about(&self) -> Option<RealmId> {
                self.realm()
            }
        }
    };
}

holdfast_api::for_each_unary_method!(method);

/// Calls a macro once for each step, with its answer, its callers, its permit and the name of
/// its realm. Every step must be safe to repeat.
#[macro_export]
macro_rules! for_each_step {
    ($each:ident) => {
        $each! { ImportStep -> v1::ImportItemResult, IMPORT_ACCOUNTS.callers, Some(Work::Item),
        |step| Some(&step.parent) }
        $each! { ExtendedImportStep -> v1::ImportItemResult, IMPORT_ACCOUNTS.callers, Some(Work::Item),
        |extended| Some(&extended.step.as_ref()?.parent) }
        $each! { ImportSteps -> v1::ImportResultBatch, IMPORT_ACCOUNTS.callers, Some(Work::Item),
        |steps| Some(&steps.options.as_ref()?.parent) }
        // These need no permit, because a stream or a node sends one at a time.
        $each! { ImportCheckpoint -> internal::ImportState, IMPORT_ACCOUNTS.callers, None,
        |checkpoint| Some(&checkpoint.parent) }
        $each! { BackupStep -> v1::RecordBackupResponse, Callers::All, None, |_| None }
        // A repeated one replaces its rows with equal ones.
        $each! { AuditStep -> internal::AuditReply, Callers::All, None, |_| None }
    };
}

macro_rules! step {
    ($step:ident -> $response:ty, $callers:expr, $work:expr, $parent:expr) => {
        impl Forwardable for internal::$step {
            type Response = $response;
            const NAME: &'static str = concat!("holdfast.internal.v1.", stringify!($step));
            const CALLERS: Callers = $callers;
            const REPEATABLE: bool = true;
            const WORK: Option<Work> = $work;

            fn about(&self) -> Option<RealmId> {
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

    fn declared<M: Forwardable>() -> (&'static str, Callers) {
        (M::NAME, M::CALLERS)
    }

    #[test]
    fn requests_keep_their_names_and_their_roles() {
        let importers = Callers::With(&[Application, Login]);
        let found = [
            declared::<v1::CreateAccountRequest>(),
            declared::<v1::GetAccessRequest>(),
            declared::<internal::ImportStep>(),
            declared::<internal::ExtendedImportStep>(),
            declared::<internal::ImportSteps>(),
            declared::<internal::ImportCheckpoint>(),
            declared::<internal::BackupStep>(),
            declared::<internal::AuditStep>(),
        ];
        let promised = [
            ("holdfast.v1.AccountService/CreateAccount", importers),
            ("holdfast.v1.AccessService/GetAccess", Callers::With(&[])),
            ("holdfast.internal.v1.ImportStep", importers),
            ("holdfast.internal.v1.ExtendedImportStep", importers),
            ("holdfast.internal.v1.ImportSteps", importers),
            ("holdfast.internal.v1.ImportCheckpoint", importers),
            ("holdfast.internal.v1.BackupStep", Callers::All),
            ("holdfast.internal.v1.AuditStep", Callers::All),
        ];
        assert_eq!(found, promised);
    }
}
