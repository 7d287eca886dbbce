//! The root keys of a run, their rotations and outages, and the judge of when keys take effect.
//!
//! One node has a source of its own, which gets each new version late. After a rotation, all
//! sources lose the earlier versions.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_client::v1;
use holdfast_keys::{Keyring, RootKeySource, RootKeys, simulated};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, keys::WrappedKey};
use holdfast_types::NodeId;
use tokio::time::{Instant, sleep, sleep_until};

use super::{PAUSE, People};
use crate::trace;
use crate::workload::dice::Dice;

/// Separates these random choices from those of the clients.
const CHOICES: u64 = 401;
const LATE_NODE: NodeId = 1;
const USUAL: &str = "root";
const LATE: &str = "late-root";
/// Has all versions, as backups need them.
const ARCHIVED: &str = "archived-root";

thread_local! {
    /// The newest version of the late source.
    static LATE_VERSION: Cell<u32> = const { Cell::new(1) };
}

/// Gives all sources their first version.
pub(crate) fn begin() {
    simulated::set(USUAL, &[1]);
    simulated::set(LATE, &[1]);
    simulated::set(ARCHIVED, &Vec::from_iter(1..100));
}

fn source(name: &str) -> RootKeySource {
    RootKeySource {
        file: Some(name.into()),
        ..RootKeySource::default()
    }
}

pub(crate) fn source_of(node: NodeId) -> RootKeySource {
    source(if node == LATE_NODE { LATE } else { USUAL })
}

/// The root keys of all times.
pub(crate) fn archived() -> RootKeys {
    RootKeys::new(source(ARCHIVED), None)
}

/// The data keys of a state, for a judge.
pub(crate) fn ring_of(view: &dyn View) -> Result<Arc<Keyring>, EngineError> {
    let (stored, ring) = (schema::keys::read(view)?.value.keys, Keyring::default());
    let wrapped: Vec<_> = stored.iter().map(WrappedKey::to_wrapped).collect();
    let opened = archived().unwrap(&wrapped).now_or_never();
    let opened = opened
        .and_then(Result::ok)
        .expect("this source has all versions, and never waits");
    for (key, opened) in stored.iter().zip(opened) {
        ring.insert(key.key_id(), opened);
    }
    Ok(ring.into())
}

/// The version of the root key that wraps the keys in effect.
fn version_in(status: &v1::GetPrivacyStatusResponse) -> Option<u32> {
    let text = &status.keys.as_ref()?.data_keys.last()?.root_key;
    text.split(' ').nth(1)?.parse().ok()
}

impl People {
    pub(super) fn judge_keys(&self, status: &v1::GetPrivacyStatusResponse) {
        let is_member = status.members.iter().any(|member| member.node_id == LATE_NODE);
        if let Some(version) = version_in(status).filter(|version| is_member && *version > LATE_VERSION.get())
        {
            self.wrong(
                "keys",
                format!("version {version} of the root key is in use, but node {LATE_NODE} lacks it"),
            );
        }
    }

    /// Rotates the keys again and again. In the end, all sources work and have the same versions.
    pub(super) async fn rotate(&self, until: Instant) {
        let mut dice = Dice::new(self.configuration.seed, CHOICES);
        let wait = |ms| sleep_until(until.min(Instant::now() + Duration::from_millis(ms)));
        let mut versions = vec![1];
        for version in 2.. {
            wait(dice.between(500, 6_000)).await;
            if Instant::now() >= until {
                return;
            }
            versions.push(version);
            simulated::set(USUAL, &versions);
            let request = v1::RotateKeysRequest {
                root_only: dice.percent(20),
                ..Default::default()
            };
            let client = self.cluster.operators_client();
            let rotated = Box::pin(client.rotate_keys(request, &self.options())).await;
            trace::event("keys", &format!("version={version} rotated={}", rotated.is_ok()));
            simulated::set_down(USUAL, dice.percent(30));
            wait(dice.between(0, 4_000)).await;
            simulated::set_down(USUAL, false);
            simulated::set(LATE, &versions);
            LATE_VERSION.set(version);
            while rotated.is_ok() && Instant::now() < until {
                if Box::pin(self.look())
                    .await
                    .is_ok_and(|status| version_in(&status) == Some(version))
                {
                    versions = vec![version];
                    simulated::set(USUAL, &versions);
                    simulated::set(LATE, &versions);
                    break;
                }
                sleep(PAUSE).await;
            }
        }
    }
}
