//! The machine-readable columns of a problem. Its `detail` is only for people.

use super::{KIND_COLLISION, KIND_DIFFERS, KIND_UNREADABLE};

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

    /// SQL for whether a problem has this cause.
    pub(crate) fn condition_sql(self) -> String {
        format!(
            "((kind = '{}' AND cause = '{}') IS TRUE)",
            self.kind(),
            self.name()
        )
    }
}

/// SQL for [`Problem::is_uncopied`](super::Problem::is_uncopied).
pub(crate) fn is_uncopied_sql() -> String {
    let is_passkey_taken = ProblemCause::PasskeyTaken.condition_sql();
    format!("(kind = '{KIND_UNREADABLE}' OR {is_passkey_taken})")
}

/// An SQL condition for whether a problem is accepted. The operator can accept it individually.
/// After the cutover, a difference is also accepted if all its field paths are in `$1`.
pub(crate) fn is_accepted_sql() -> String {
    format!(
        "(accepted OR kind = '{KIND_DIFFERS}' AND (paths <@ $1::text[]) IS TRUE
          AND (SELECT phase IN ('opening', 'switched', 'closing') FROM holdfast_move.state))"
    )
}
