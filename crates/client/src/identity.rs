//! The caller's identity and the expected cluster. A client is pinned to the first cluster that
//! answers.

use std::sync::{Arc, OnceLock};

use holdfast_api::{CLUSTER_KEY, TOKEN_KEY};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Code, Response, Status};

use crate::error::{ClientError, Outcome};
use crate::token::{TOKEN_EXPIRED_REASON, TokenSource};
use crate::transport::InvalidEndpoint;

/// The reason with which a node of another cluster refuses a call.
pub(crate) const WRONG_CLUSTER_REASON: &str = "WRONG_CLUSTER";

/// The caller's identity and the cluster ID, which every request carries. Clones share the learned
/// cluster ID.
#[derive(Clone)]
pub(crate) struct CallIdentity {
    caller: Option<MetadataValue<Ascii>>,
    pub(crate) token: Option<TokenSource>,
    cluster: Arc<OnceLock<MetadataValue<Ascii>>>,
}

impl CallIdentity {
    /// Creates the identity of a caller. An empty caller name is not sent.
    pub(crate) fn new(caller: &str) -> Result<Self, InvalidEndpoint> {
        let value = (!caller.is_empty()).then(|| caller.parse()).transpose();
        Ok(CallIdentity {
            caller: value.map_err(|_| InvalidEndpoint {
                endpoint: caller.to_owned(),
                why: "a caller's name must be printable ASCII".into(),
            })?,
            token: None,
            cluster: Arc::default(),
        })
    }

    /// Pins the cluster ID. Fails if the ID is invalid, or if another one is already set.
    pub(crate) fn pin_cluster(&self, cluster: &str) -> Result<(), InvalidEndpoint> {
        match cluster.parse::<MetadataValue<Ascii>>() {
            Ok(value) if *self.cluster.get_or_init(|| value.clone()) == value => Ok(()),
            _ => Err(InvalidEndpoint {
                endpoint: cluster.to_owned(),
                why: "this is no cluster's ID, or another cluster has already answered".into(),
            }),
        }
    }

    /// Whether `error` says that the bearer token has expired. If so, clears the cached token, so
    /// that the next request gets a new one.
    pub(crate) fn clear_token_if_expired(&self, error: &ClientError) -> bool {
        let source = self
            .token
            .as_ref()
            .filter(|_| error.reason == TOKEN_EXPIRED_REASON);
        source.inspect(|source| source.clear_cache()).is_some()
    }

    /// Adds the caller, token and cluster ID to a request. Fails if no token is available, because
    /// the call would then run under another identity.
    pub(crate) fn add_to_metadata(&self, request: &mut MetadataMap) -> Result<(), ClientError> {
        if let Some(token) = &self.token {
            let missing = |why| {
                ClientError::local(
                    Code::Unauthenticated,
                    format!("cannot read the token: {why}"),
                    Outcome::NotApplied,
                )
            };
            request.insert(TOKEN_KEY, token.header().map_err(missing)?);
        }
        if let Some(caller) = &self.caller {
            request.insert("holdfast-caller", caller.clone());
        }
        if let Some(cluster) = self.cluster.get() {
            request.insert(CLUSTER_KEY, cluster.clone());
        }
        Ok(())
    }

    /// Learns the cluster ID from a response. Call it before using any address in the response.
    pub(crate) fn learn_cluster_id<T>(&self, answer: &Result<Response<T>, Status>) {
        let metadata = answer.as_ref().map_or_else(Status::metadata, Response::metadata);
        if self.cluster.get().is_none()
            && let Some(cluster) = metadata.get(CLUSTER_KEY)
        {
            self.cluster.get_or_init(|| cluster.clone());
        }
    }
}
