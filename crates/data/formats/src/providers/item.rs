//! Combines an account and its record's other data into an import item.

use holdfast_wire::v1;

use super::{Credential, ExtraRecordData};
use crate::json::{AccountJson, ServerFields};

impl ExtraRecordData {
    /// Builds the import item, and moves the credentials into it. Its `index` is left at 0.
    /// `mirrors` says whether it is for the import modes MIRROR and COMPARE.
    ///
    /// # Errors
    /// `field: why`.
    pub fn build_import_item(
        &mut self,
        mut account: AccountJson,
        take: ServerFields,
        mirrors: bool,
    ) -> Result<v1::ImportItem, String> {
        let account_id = std::mem::take(&mut account.account_id);
        let mut item = v1::ImportItem {
            account_id,
            ..v1::ImportItem::default()
        };
        if mirrors && account.is_deleted_or_merged() {
            item.set_source_row(v1::SourceRow::Absent);
            *self = ExtraRecordData::default();
            return Ok(item);
        }
        self.store_create_time(&mut account, take);
        item.secrets = account.take_secrets()?;
        // Use `item.secrets` only where needed, because the caller needs an additional role to send
        // it. Unlike `item.credentials`, it keeps the ids and timestamps of credentials, and which
        // recovery codes were used.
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
