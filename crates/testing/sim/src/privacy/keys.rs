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

use super::{POLL_INTERVAL, PrivacyWorkload};
use crate::trace;
use crate::workload::dice::Dice;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 401;
const NODE_WITH_LAGGING_ROOT_KEY: NodeId = 1;
const MAIN_KEY_SOURCE: &str = "root";
const LAGGING_KEY_SOURCE: &str = "late-root";
/// The key source that has all versions of the root key, as restores need.
const ALL_VERSIONS_KEY_SOURCE: &str = "archived-root";

thread_local! {
    /// The newest version of the root key that `NODE_WITH_LAGGING_ROOT_KEY` has. That node gets
    /// each new version late.
    static LAGGING_ROOT_KEY_VERSION: Cell<u32> = const { Cell::new(1) };
}

/// Gives all key sources their first version of the root key.
pub(crate) fn init_key_sources() {
    simulated::set(MAIN_KEY_SOURCE, &[1]);
    simulated::set(LAGGING_KEY_SOURCE, &[1]);
    simulated::set(ALL_VERSIONS_KEY_SOURCE, &Vec::from_iter(1..100));
}

fn key_source(name: &str) -> RootKeySource {
    RootKeySource {
        file: Some(name.into()),
        ..RootKeySource::default()
    }
}

pub(crate) fn node_key_source(node: NodeId) -> RootKeySource {
    key_source(if node == NODE_WITH_LAGGING_ROOT_KEY {
        LAGGING_KEY_SOURCE
    } else {
        MAIN_KEY_SOURCE
    })
}

/// All versions of the root key.
pub(crate) fn all_root_keys() -> RootKeys {
    RootKeys::new(key_source(ALL_VERSIONS_KEY_SOURCE), None)
}

/// Reads and unwraps the data keys in `view`, so that a judge can decrypt rows.
pub(crate) fn read_keyring(view: &dyn View) -> Result<Arc<Keyring>, EngineError> {
    let (stored, ring) = (schema::keys::read(view)?.value.keys, Keyring::default());
    let wrapped: Vec<_> = stored.iter().map(WrappedKey::to_wrapped).collect();
    let opened = all_root_keys().unwrap(&wrapped).now_or_never();
    let opened = opened
        .and_then(Result::ok)
        .expect("this source has all versions, and never waits");
    for (key, opened) in stored.iter().zip(opened) {
        ring.insert(key.key_id(), opened);
    }
    Ok(ring.into())
}

/// The version of the root key that wraps (encrypts) the current data keys.
fn root_key_version(status: &v1::GetPrivacyStatusResponse) -> Option<u32> {
    let text = &status.keys.as_ref()?.data_keys.last()?.root_key;
    text.split(' ').nth(1)?.parse().ok()
}

impl PrivacyWorkload {
    pub(super) fn check_root_key_version(&self, status: &v1::GetPrivacyStatusResponse) {
        let is_member = status
            .members
            .iter()
            .any(|member| member.node_id == NODE_WITH_LAGGING_ROOT_KEY);
        if let Some(version) =
            root_key_version(status).filter(|version| is_member && *version > LAGGING_ROOT_KEY_VERSION.get())
        {
            self.report_violation(
                "keys",
                format!("version {version} of the root key is in use, but node {NODE_WITH_LAGGING_ROOT_KEY} lacks it"),
            );
        }
    }

    /// Rotates the keys again and again. Afterwards, all root key sources are available and have
    /// the same versions.
    pub(super) async fn rotate_keys_until(&self, until: Instant) {
        let mut dice = Dice::new(self.configuration.seed, RNG_STREAM);
        let wait = |ms| sleep_until(until.min(Instant::now() + Duration::from_millis(ms)));
        let mut versions = vec![1];
        for version in 2.. {
            wait(dice.between(500, 6_000)).await;
            if Instant::now() >= until {
                return;
            }
            versions.push(version);
            simulated::set(MAIN_KEY_SOURCE, &versions);
            let request = v1::RotateKeysRequest {
                root_only: dice.percent_chance(20),
                ..Default::default()
            };
            let client = self.cluster.operators_client();
            let rotated = Box::pin(client.rotate_keys(request, &self.call_options())).await;
            trace::event("keys", &format!("version={version} rotated={}", rotated.is_ok()));
            simulated::set_outage(MAIN_KEY_SOURCE, dice.percent_chance(30));
            wait(dice.between(0, 4_000)).await;
            simulated::set_outage(MAIN_KEY_SOURCE, false);
            simulated::set(LAGGING_KEY_SOURCE, &versions);
            LAGGING_ROOT_KEY_VERSION.set(version);
            while rotated.is_ok() && Instant::now() < until {
                if Box::pin(self.check_privacy_status())
                    .await
                    .is_ok_and(|status| root_key_version(&status) == Some(version))
                {
                    versions = vec![version];
                    simulated::set(MAIN_KEY_SOURCE, &versions);
                    simulated::set(LAGGING_KEY_SOURCE, &versions);
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
