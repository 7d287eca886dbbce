//! `holdfast realm mirror`

use clap::Args;
use holdfast_client::v1;

use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Set whether the realm accepts writes, or mirrors another database during a migration.
///
/// A mirrored realm changes only through `holdfast import --mode mirror`, and refuses other changes
/// of accounts. This command ends the imports that are running. For PostgreSQL, use `holdfast move`
/// instead: it also makes sure that only one side accepts writes.
#[derive(Debug, Args)]
pub(crate) struct Mirror {
    /// A name for the other database.
    #[arg(long, value_name = "NAME", value_parser = not_empty, required_unless_present = "end")]
    source: Option<String>,
    /// The caller that imports. Default: the caller of this command.
    #[arg(long, value_name = "CALLER")]
    importer: Option<String>,
    /// Cut over: the realm accepts the writes, and the other database follows its changes.
    #[arg(long)]
    switched: bool,
    /// The realm's name again, as a confirmation. A new source needs it if the realm has accounts.
    #[arg(long, value_name = "REALM")]
    confirm: Option<String>,
    /// End the migration. The realm accepts the writes.
    #[arg(long, conflicts_with_all = ["source", "importer", "switched"])]
    end: bool,
    #[command(flatten)]
    why: AuditArgs,
}

impl Mirror {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let mirror = self.source.clone().map(|source| v1::Mirror {
            source,
            caller: self.importer.clone().unwrap_or_default(),
            switched: self.switched,
            generation: 0,
        });
        let request = v1::SetMirrorRequest {
            name: global.realm_name(),
            mirror,
            etag: super::fetch_realm(global).await?.etag,
            confirm: self.confirm.clone().unwrap_or_default(),
            context: self.why.request_context(),
            validate_only: false,
        };
        let response = global
            .client()?
            .set_mirror(request, &global.call_options())
            .await?;
        super::show::print_realm(global, response.realm, &response.consistency_token, false)
    }
}
