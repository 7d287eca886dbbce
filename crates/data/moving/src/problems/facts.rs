//! What the commands must know about a problem besides its kind. Its `detail` is only for people.

use tokio_postgres::Client;

use super::{COLLISION, DIFFERS, UNREADABLE};
use crate::Attempt;
use crate::released::{self, Setup};

/// A cause that is handled in its own way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A value of the user causes an error in the view.
    ViewFails,
    /// The account is [merged](crate::merged) into another.
    Merged,
    /// The row was readable at the switch, and no longer is.
    Spoiled,
    /// Another account has a passkey of the row. That rejects the whole row.
    PasskeyTaken,
}

impl Cause {
    /// The value in the column `cause`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::ViewFails => "view_fails",
            Cause::Merged => "merged",
            Cause::Spoiled => "spoiled",
            Cause::PasskeyTaken => "passkey_taken",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Cause::ViewFails | Cause::Merged => UNREADABLE,
            Cause::Spoiled => DIFFERS,
            Cause::PasskeyTaken => COLLISION,
        }
    }
}

/// SQL for the columns of `holdfast_move.problems` with these names.
pub(crate) struct Facts {
    pub(crate) cause: String,
    pub(crate) paths: &'static str,
    pub(crate) vanished: &'static str,
}

impl Facts {
    pub(crate) fn stored() -> Self {
        Facts {
            cause: "cause".to_owned(),
            paths: "paths",
            vanished: "vanished",
        }
    }

    pub(crate) async fn of(db: &Client) -> Attempt<Self> {
        Ok(match Setup::of(db).await? {
            Setup::Current => Facts::stored(),
            Setup::Release4 | Setup::Release5 => released::facts(),
        })
    }

    /// SQL for whether a problem has this cause.
    pub(crate) fn has(&self, cause: Cause) -> String {
        let (kind, name) = (cause.kind(), cause.name());
        format!("((kind = '{kind}' AND {} = '{name}') IS TRUE)", self.cause)
    }

    /// SQL for [`Problem::is_unread`](super::Problem::is_unread).
    pub(crate) fn is_unread(&self) -> String {
        format!("(kind = '{UNREADABLE}' OR {})", self.has(Cause::PasskeyTaken))
    }

    /// SQL for whether a problem is accepted, by itself or by the fields `$1` of the settings.
    pub(crate) fn is_accepted(&self) -> String {
        format!(
            "(accepted OR kind = '{DIFFERS}' AND ({} <@ $1::text[]) IS TRUE
              AND (SELECT phase IN ('opening', 'switched', 'closing') FROM holdfast_move.state))",
            self.paths
        )
    }
}
