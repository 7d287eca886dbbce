//! The machine-readable columns of a problem. Its `detail` is only for people.

use tokio_postgres::Client;

use super::{KIND_COLLISION, KIND_DIFFERS, KIND_UNREADABLE};
use crate::RetryableResult;
use crate::released::{self, SetupVersion};

/// A cause of a problem that needs special handling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProblemCause {
    /// A value of the user causes an error in the view.
    ViewFails,
    /// The account is [merged](crate::merged) into another.
    Merged,
    /// The source row was convertible at the cutover, but has become unreadable since.
    BecameUnreadable,
    /// One of the row's passkeys belongs to another account, so the import rejects the whole row.
    PasskeyTaken,
}

impl ProblemCause {
    /// The value in the column `cause`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ProblemCause::ViewFails => "view_fails",
            ProblemCause::Merged => "merged",
            ProblemCause::BecameUnreadable => "spoiled",
            ProblemCause::PasskeyTaken => "passkey_taken",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            ProblemCause::ViewFails | ProblemCause::Merged => KIND_UNREADABLE,
            ProblemCause::BecameUnreadable => KIND_DIFFERS,
            ProblemCause::PasskeyTaken => KIND_COLLISION,
        }
    }
}

/// SQL expressions for the machine-readable columns of `holdfast_move.problems`, which the setups
/// of earlier releases lack.
pub(crate) struct ProblemColumnsSql {
    pub(crate) cause: String,
    pub(crate) paths: &'static str,
    pub(crate) vanished: &'static str,
}

impl ProblemColumnsSql {
    pub(crate) fn for_current_setup() -> Self {
        ProblemColumnsSql {
            cause: "cause".to_owned(),
            paths: "paths",
            vanished: "vanished",
        }
    }

    pub(crate) async fn detect(db: &Client) -> RetryableResult<Self> {
        Ok(match SetupVersion::detect(db).await? {
            SetupVersion::Current => ProblemColumnsSql::for_current_setup(),
            SetupVersion::Release4 | SetupVersion::Release5 => released::problem_columns_from_detail(),
        })
    }

    /// SQL for whether a problem has this cause.
    pub(crate) fn has_cause_sql(&self, cause: ProblemCause) -> String {
        let (kind, name) = (cause.kind(), cause.name());
        format!("((kind = '{kind}' AND {} = '{name}') IS TRUE)", self.cause)
    }

    /// SQL for [`Problem::is_uncopied`](super::Problem::is_uncopied).
    pub(crate) fn is_uncopied_sql(&self) -> String {
        format!(
            "(kind = '{KIND_UNREADABLE}' OR {})",
            self.has_cause_sql(ProblemCause::PasskeyTaken)
        )
    }

    /// An SQL condition for whether a problem is accepted. The operator can accept it individually.
    /// After the cutover, a difference is also accepted if all its field paths are in `$1`.
    pub(crate) fn is_accepted_sql(&self) -> String {
        format!(
            "(accepted OR kind = '{KIND_DIFFERS}' AND ({} <@ $1::text[]) IS TRUE
              AND (SELECT phase IN ('opening', 'switched', 'closing') FROM holdfast_move.state))",
            self.paths
        )
    }
}
