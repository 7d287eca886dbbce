//! The machine-readable columns of a problem. Its `detail` is only for people.

use tokio_postgres::Client;

use super::{COLLISION, DIFFERS, UNREADABLE};
use crate::RetryableResult;
use crate::released::{self, Setup};

/// A cause of a problem that needs special handling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A value of the user causes an error in the view.
    ViewFails,
    /// The account is [merged](crate::merged) into another.
    Merged,
    /// The row could be converted at the switch, but has become unreadable since.
    BecameUnreadable,
    /// Another account has a passkey of the row. That rejects the whole row.
    PasskeyTaken,
}

impl Cause {
    /// The value in the column `cause`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::ViewFails => "view_fails",
            Cause::Merged => "merged",
            Cause::BecameUnreadable => "spoiled",
            Cause::PasskeyTaken => "passkey_taken",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Cause::ViewFails | Cause::Merged => UNREADABLE,
            Cause::BecameUnreadable => DIFFERS,
            Cause::PasskeyTaken => COLLISION,
        }
    }
}

/// SQL expressions for the machine-readable columns of `holdfast_move.problems`, which the setups
/// of earlier releases lack.
pub(crate) struct ProblemColumns {
    pub(crate) cause: String,
    pub(crate) paths: &'static str,
    pub(crate) vanished: &'static str,
}

impl ProblemColumns {
    pub(crate) fn stored() -> Self {
        ProblemColumns {
            cause: "cause".to_owned(),
            paths: "paths",
            vanished: "vanished",
        }
    }

    pub(crate) async fn of(db: &Client) -> RetryableResult<Self> {
        Ok(match Setup::detect(db).await? {
            Setup::Current => ProblemColumns::stored(),
            Setup::Release4 | Setup::Release5 => released::facts(),
        })
    }

    /// SQL for whether a problem has this cause.
    pub(crate) fn has(&self, cause: Cause) -> String {
        let (kind, name) = (cause.kind(), cause.name());
        format!("((kind = '{kind}' AND {} = '{name}') IS TRUE)", self.cause)
    }

    /// SQL for [`Problem::is_uncopied`](super::Problem::is_uncopied).
    pub(crate) fn is_uncopied(&self) -> String {
        format!("(kind = '{UNREADABLE}' OR {})", self.has(Cause::PasskeyTaken))
    }

    /// SQL for whether a problem is accepted: individually, or after the switch by the paths in
    /// `$1`.
    pub(crate) fn is_accepted(&self) -> String {
        format!(
            "(accepted OR kind = '{DIFFERS}' AND ({} <@ $1::text[]) IS TRUE
              AND (SELECT phase IN ('opening', 'switched', 'closing') FROM holdfast_move.state))",
            self.paths
        )
    }
}
