//! The exit codes for the errors of formats, sinks and moves.

use super::{Exit, Failure};

impl From<holdfast_formats::Error> for Failure {
    fn from(error: holdfast_formats::Error) -> Self {
        use holdfast_formats::ErrorKind;
        let exit = match error.kind {
            ErrorKind::Invalid => Exit::Usage,
            ErrorKind::Io(kind) => Exit::from_io_error_kind(kind),
            ErrorKind::Internal => Exit::Internal,
        };
        Failure::new(exit, error.message).with_library_hint(error.hint)
    }
}

impl From<holdfast_external::Error> for Failure {
    fn from(error: holdfast_external::Error) -> Self {
        use holdfast_external::ErrorKind;
        let exit = match error.kind {
            ErrorKind::Cluster(cause) => return Failure::from(*cause).with_library_hint(error.hint),
            ErrorKind::Invalid => Exit::Usage,
            ErrorKind::Conflict => Exit::Conflict,
            ErrorKind::Denied => Exit::Denied,
            ErrorKind::Unavailable => Exit::Unavailable,
            ErrorKind::Io(kind) => Exit::from_io_error_kind(kind),
            ErrorKind::Internal => Exit::Internal,
        };
        Failure::new(exit, error.message).with_library_hint(error.hint)
    }
}

impl Failure {
    /// Replaces the hint if the library has one, because it knows more about the cause.
    fn with_library_hint(mut self, hint: Option<String>) -> Self {
        self.hint = hint.or(self.hint);
        self
    }
}

#[cfg(test)]
mod tests {
    use holdfast_client::{ClientError, Outcome};
    use holdfast_external::{Error, ErrorKind};
    use tonic::Code;

    use super::*;

    #[test]
    fn each_error_of_a_sink_has_its_exit_code() {
        for (kind, exit) in [
            (ErrorKind::Invalid, Exit::Usage),
            (ErrorKind::Conflict, Exit::Conflict),
            (ErrorKind::Denied, Exit::Denied),
            (ErrorKind::Unavailable, Exit::Unavailable),
            (ErrorKind::Io(std::io::ErrorKind::NotFound), Exit::Usage),
            (ErrorKind::Io(std::io::ErrorKind::StorageFull), Exit::Internal),
            (ErrorKind::Internal, Exit::Internal),
        ] {
            assert_eq!(Failure::from(Error::new(kind, "scripted")).exit, exit);
        }
    }

    #[test]
    fn an_error_of_the_cluster_keeps_its_hint_unless_the_sink_has_one() {
        let failure = |hint: Option<&str>| {
            let cause = ClientError::local(Code::Unavailable, "scripted", Outcome::NotApplied);
            let mut error = Error::new(ErrorKind::Cluster(Box::new(cause)), "scripted");
            error.hint = hint.map(str::to_owned);
            Failure::from(error)
        };
        let usual = failure(None);
        assert_eq!(usual.exit, Exit::Unavailable);
        assert!(usual.cause.is_some() && usual.hint.unwrap().contains("--endpoints"));
        assert_eq!(failure(Some("drop it")).hint.unwrap(), "drop it");
    }
}
