//! PrivacyAdminService: the progress of erasures, the keys, and the dry run of retention.

use std::sync::Arc;

use holdfast_accounts::ExpiredByRetention;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_duties::privacy::{self, retaining};
use holdfast_node_shard::reads::read_barrier;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema::keys::{self, RECEIPT_KEY_ID};
use holdfast_storage::schema::{self, ledger, visit};
use holdfast_types::Millis;
use holdfast_wire::convert::accounts::account_name;
use holdfast_wire::convert::reads::PAGE_SIZE_MAX;
use holdfast_wire::convert::{privacy as messages, time};
use holdfast_wire::v1;

use super::Service;
use super::handlers::handlers;
use crate::jobs::Local;
use crate::leader_reads::Read;

handlers! {
    read ListConsumersRequest;
    read ListRetentionEffectsRequest;
    mutate ForgetRequest, |message| messages::context(message.context);
    mutate RotateKeysRequest, |message| messages::context(message.context);
    mutate GiveUpSecretsRequest, |message| messages::give_up_secrets(&message);
    mutate DeleteConsumerRequest, |message| messages::delete_consumer(&message);
    local GetPrivacyStatusRequest;
}

impl Local for v1::GetPrivacyStatusRequest {
    type Response = v1::GetPrivacyStatusResponse;

    async fn answer_here(self, service: &Service, _: &Call) -> Result<v1::GetPrivacyStatusResponse, Failure> {
        let privacy = &service.observer.privacy;
        let mut members = privacy.member_privacy_statuses().await;
        // A member may have been removed while this node collected the members' reports. Drop
        // its report, because the erasure progress read below does not cover it.
        let (present, me) = (service.shard.group.members(), service.shard.node.id());
        members.retain(|member| member.node_id == me || present.contains_key(&member.node_id));
        let (stages, last_number) = (
            service.shard.read_applied(ledger::stages)?.value,
            service.shard.read_applied(ledger::last)?,
        );
        let erasures = v1::ErasureStatus {
            last_number,
            recorded_number: stages.recorded,
            ordered_number: stages.order().number,
            clean_number: stages.clean,
            final_number: stages.settled,
            oldest_unclean_time: privacy.node_privacy_status().oldest_unclean_time,
        };
        Ok(v1::GetPrivacyStatusResponse {
            erasures: Some(erasures),
            keys: Some(key_status(&service.shard)?),
            members,
        })
    }
}

fn key_status(shard: &Shard) -> Result<v1::KeyStatus, Failure> {
    let stored = shard.read_applied(keys::read)?.value;
    let visit = shard.read_applied(visit::read)?.value;
    let state = match stored.current() {
        _ if stored.giving_up => v1::KeyState::GivingUp,
        _ if !stored.proposed.is_empty() => v1::KeyState::Proposed,
        None => v1::KeyState::None,
        Some(_) if stored.resealed => v1::KeyState::Sealed,
        Some(_) => v1::KeyState::Resealing,
    };
    let data_keys = stored
        .keys
        .iter()
        .filter(|key| key.key_id() != RECEIPT_KEY_ID)
        .map(|key| v1::DataKey {
            id: key.id,
            root_key: key.root_key.clone(),
            create_time: Some(time::timestamp(Millis(key.create_time_ms))),
        });
    let is_visiting =
        state == v1::KeyState::Resealing && stored.current().map(u32::from) == Some(visit.key_id);
    let mut earlier_verifier_keys = stored.earlier_verifier_keys.clone();
    let verifier_key = match stored.current() {
        // No data key is in use yet. A proposed key may still be replaced, so report no public key
        // for verifying receipts.
        None => String::new(),
        Some(_) if shard.keys.is_receipt_key_inherited(&stored) => {
            earlier_verifier_keys.push(stored.verifier_key.clone());
            shard
                .keys
                .signer(&stored)
                .map(|key| key.verifier_key())
                .unwrap_or_default()
        }
        Some(_) => stored.verifier_key.clone(),
    };
    Ok(v1::KeyStatus {
        state: state.into(),
        generation: stored.generation,
        data_keys: data_keys.collect(),
        proposed_root_key: stored
            .proposed
            .last()
            .map(|key| key.root_key.clone())
            .unwrap_or_default(),
        // Key rotation scans the rows twice: first to re-encrypt them, then only to verify. The
        // second scan counts as 100% done.
        resealed_ratio: match (is_visiting, visit.resealed_some) {
            (true, true) => visit.ratio(),
            (true, false) => f64::from(u8::from(visit.is_check)),
            (false, _) => 0.0,
        },
        verifier_key,
        earlier_verifier_keys,
    })
}

impl ExecuteOnLeader<Service> for v1::ForgetRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        messages::context(self.context)?;
        read_barrier(&calls.shard, call.deadline).await?;
        let number = calls.shard.read_applied(ledger::last)?;
        let index =
            privacy::update_erasure_stages(&calls.writer, |stages| stages.asked = stages.asked.max(number))
                .await?;
        let consistency_token = calls.shard.token(realms::DEFAULT, index);
        Ok(v1::ForgetResponse {
            number,
            consistency_token,
        })
    }
}

impl ExecuteOnLeader<Service> for v1::RotateKeysRequest {
    async fn run(self, calls: &Calls, _: &Call, _: Option<Arc<Permit>>) -> Result<Self::Response, Failure> {
        messages::context(self.context.clone())?;
        // A new cluster gets its first keys together with the default realm, so this call fails
        // until that realm exists.
        realms::by_number(&calls.shard, &calls.shard.group.view(), realms::DEFAULT)?;
        let generation = privacy::keys::rotate(&calls.writer, &self).await?;
        let consistency_token = calls
            .shard
            .token(realms::DEFAULT, calls.shard.group.applied_index());
        Ok(v1::RotateKeysResponse {
            generation,
            consistency_token,
        })
    }
}

impl ExecuteOnLeader<Service> for v1::GiveUpSecretsRequest {
    async fn run(self, calls: &Calls, _: &Call, _: Option<Arc<Permit>>) -> Result<Self::Response, Failure> {
        messages::give_up_secrets(&self)?;
        let generation = privacy::giving_up::replace_lost_keys(&calls.writer, &self.lost_root_key).await?;
        let consistency_token = calls
            .shard
            .token(realms::DEFAULT, calls.shard.group.applied_index());
        Ok(v1::GiveUpSecretsResponse {
            generation,
            consistency_token,
        })
    }
}

impl Read for v1::ListRetentionEffectsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let list = messages::list_retention_effects(self)?;
        let fresh = fresh_rows(&calls.shard, &list.realm, &list.freshness, call.deadline).await?;
        let (rows, realm) = (fresh.realm_rows_in(fresh.view.clone()), fresh.realm());
        let rules = list.rules.as_ref().unwrap_or(&realm.config.retention);
        let found = retaining::find_expired_accounts(
            &rows,
            rules,
            calls.shard.safe_time(&*fresh.view)?,
            list.after.as_ref(),
            PAGE_SIZE_MAX,
        );
        let found = found.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
        let effects = found.expired.into_iter().map(|(account, expired)| {
            let name = account_name(&realm.id, &account);
            match expired {
                ExpiredByRetention::Account(active) => v1::RetentionEffect {
                    name,
                    inactive_since_time: Some(time::timestamp(active)),
                    ..Default::default()
                },
                ExpiredByRetention::Attributes(expired_attributes) => v1::RetentionEffect {
                    name,
                    expired_attributes,
                    ..Default::default()
                },
            }
        });
        let token_after = |last| list.token_after(schema::account::slot(realm, &last), last);
        Ok(v1::ListRetentionEffectsResponse {
            effects: effects.collect(),
            examined_accounts: found.examined as u64,
            next_page_token: found.last.map(token_after).unwrap_or_default(),
            consistency_token: fresh.token(),
        })
    }
}
