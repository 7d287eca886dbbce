//! Joins an account and the rest of its record to an item of an import.

use holdfast_wire::v1;

use super::{Credential, Rest};
use crate::json::{AccountJson, Take};

impl Rest {
    /// The item, with the index 0. It takes the credentials out of the rest. `mirrors` says whether
    /// it is for the modes MIRROR and COMPARE.
    ///
    /// # Errors
    /// `field: why`.
    pub fn item(
        &mut self,
        mut account: AccountJson,
        take: Take,
        mirrors: bool,
    ) -> Result<v1::ImportItem, String> {
        let account_id = std::mem::take(&mut account.account_id);
        let mut item = v1::ImportItem {
            account_id,
            ..v1::ImportItem::default()
        };
        if mirrors && account.is_gone() {
            item.set_source_row(v1::SourceRow::Absent);
            *self = Rest::default();
            return Ok(item);
        }
        self.store_time(&mut account, take);
        item.secrets = account.take_secrets()?;
        // `secrets` needs a further role, but only it keeps ids, times and the use of codes.
        let place = match mirrors
            || item.secrets.is_some()
            || self.credentials.iter().any(|one| one.past.is_some())
        {
            true => &mut item.secrets.get_or_insert_default().credentials,
            false => &mut item.credentials,
        };
        place.extend(self.credentials.drain(..).map(Credential::into_message));
        item.account = Some(account.into_account(take)?);
        Ok(item)
    }
}
