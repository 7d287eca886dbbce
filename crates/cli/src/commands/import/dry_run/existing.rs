//! Reads the existing accounts that the lines of a dry run refer to.

use std::collections::BTreeMap;

use holdfast_client::{CallOptions, Client, v1};
use holdfast_import::dry_run::{Accounts, key};
use holdfast_types::AccountId;
use holdfast_wire::convert::accounts;
use holdfast_wire::status::Problem;
use tokio::runtime::Handle;

use crate::commands::import::realm::is_realm_missing;
use crate::terminal::exit::{Exit, Failure};

/// Reads accounts from one realm of the cluster.
pub(super) struct AccountReader {
    pub(super) client: Client,
    pub(super) parent: String,
    pub(super) call: CallOptions,
}

impl AccountReader {
    /// Reads the accounts of at most 100 items. Blocks the thread. `None`: the accounts cannot be
    /// read.
    pub(super) fn read<'a>(
        &self,
        items: impl Iterator<Item = &'a v1::ImportItem>,
    ) -> Result<Option<Accounts>, Failure> {
        // Skip invalid IDs here. The validation of their line reports them.
        let ids = items.filter_map(|item| AccountId::new(item.account_id.as_str()).ok());
        let names: BTreeMap<_, _> = ids
            .map(|id| (key(&id), format!("{}/accounts/{id}", self.parent)))
            .collect();
        let (mut names, mut found) = (Vec::from_iter(names.into_values()), Accounts::new());
        while !names.is_empty() {
            let request = v1::BatchGetAccountsRequest {
                parent: self.parent.clone(),
                names,
                ..Default::default()
            };
            let answer = Handle::current().block_on(self.client.batch_get_accounts(request, &self.call));
            let answer = match answer {
                Err(error) if !is_realm_missing(&error) => {
                    note!("warning: the cluster's accounts cannot be read: {error}");
                    return Ok(None);
                }
                answer => answer?,
            };
            for message in answer.accounts {
                let (_, account) = accounts::from_message(message)
                    .map_err(|why| Failure::new(Exit::Internal, Problem::from(why).message))?;
                found.insert(key(&account.id), account);
            }
            names = answer.unread_names;
        }
        Ok(Some(found))
    }
}
