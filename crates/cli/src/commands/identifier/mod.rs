//! `holdfast identifier …`: one file per command.

mod check;
mod create_code;
mod redeem_code;
mod release;

use clap::Subcommand;
use holdfast_client::v1;

use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Check, release and verify single identifiers.
#[derive(Debug, Subcommand)]
pub(crate) enum Identifier {
    Check(check::Check),
    Release(release::Release),
    CreateCode(create_code::CreateCode),
    RedeemCode(redeem_code::RedeemCode),
}

/// Runs the command.
pub(crate) async fn run(command: &Identifier, global: &Global) -> Result<(), Failure> {
    match command {
        Identifier::Check(check) => check::run(check, global).await,
        Identifier::Release(release) => release::run(release, global).await,
        Identifier::CreateCode(create) => create_code::run(create, global).await,
        Identifier::RedeemCode(redeem) => redeem_code::run(redeem, global).await,
    }
}

/// What redeeming a code does, besides verifying its identifier.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum Purpose {
    /// Only verify the identifier.
    #[default]
    Verify,
    /// Only verify the identifier. The login service then logs the user in.
    LogIn,
    /// Sets the password.
    SetPassword,
    /// Adds the identifier, optionally in place of another one.
    NewIdentifier,
    /// Recovers the account: undoes a deletion, adds the identifier even if it is in quarantine,
    /// and may set the password.
    Return,
}

impl Purpose {
    /// The protobuf enum value for the request field `purpose`.
    fn to_proto(self) -> i32 {
        i32::from(match self {
            Purpose::Verify => v1::CodePurpose::Verify,
            Purpose::LogIn => v1::CodePurpose::LogIn,
            Purpose::SetPassword => v1::CodePurpose::SetPassword,
            Purpose::NewIdentifier => v1::CodePurpose::NewIdentifier,
            Purpose::Return => v1::CodePurpose::Return,
        })
    }
}
