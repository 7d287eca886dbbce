//! Refuses calls that are meant for another cluster. Behind a tunnel, or after addresses were
//! reassigned, a client can reach another cluster at a known address.

use holdfast_api::CLUSTER_KEY;
use holdfast_api::methods::Method;
use holdfast_wire::status::{Problem, Reason};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use uuid::Uuid;

/// The ID of this node's cluster, also as a metadata value.
pub struct OwnClusterId {
    id: Uuid,
    value: MetadataValue<Ascii>,
}

impl OwnClusterId {
    pub(super) fn new(id: Uuid) -> Self {
        let value = id.to_string().parse().expect("a UUID is ASCII");
        OwnClusterId { id, value }
    }

    pub(super) fn add_to(&self, answer: &mut MetadataMap) {
        answer.insert(CLUSTER_KEY, self.value.clone());
    }

    /// Refuses a request that names another cluster. The refusal has no leader hint.
    pub fn check(&self, method: &Method, request: &MetadataMap) -> Result<(), Status> {
        let Some(named) = request.get(CLUSTER_KEY) else {
            return Ok(());
        };
        let wanted = match Uuid::try_parse_ascii(named.as_bytes()) {
            Ok(id) if id == self.id => return Ok(()),
            Ok(id) => id.to_string(),
            Err(_) => format!("`{:.64}`, which is no UUID", named.to_str().unwrap_or("?")),
        };
        let why = format!(
            "this node belongs to cluster {}, but the call is for cluster {wanted}",
            self.id
        );
        tracing::debug!(method = method.name, why, "call refused");
        let mut problem = Problem::new(Reason::WrongCluster, why);
        if method.has_request_id() {
            problem = problem.covering_earlier_attempts();
        }
        let mut status = problem.to_status();
        self.add_to(status.metadata_mut());
        Err(status)
    }
}
