//! Connects to NATS, and finds or creates the stream of a subject.

use std::time::Duration;

use async_nats::jetstream::context::{CreateStreamErrorKind, GetStreamByNameErrorKind};
use async_nats::jetstream::{self, Context, stream};
use async_nats::{ConnectError, ConnectErrorKind, ConnectOptions};
use holdfast_external::{Address, AttemptError, Error, ErrorKind, Notify};

/// The duplicate window of a stream that this command creates: how long the server keeps message
/// ids in memory.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(600);

/// Checks that a subject can be published to.
pub(super) fn check_subject(subject: &str) -> Result<(), Error> {
    let is_wrong = |token: &str| token.is_empty() || token == "*" || token == ">";
    if subject.split('.').any(is_wrong) || subject.contains(char::is_whitespace) {
        return Err(Error::invalid(
            "the URL needs a subject without wildcards, such as nats://HOST/accounts",
        ));
    }
    Ok(())
}

/// Builds the login and TLS options from the URL.
pub(super) fn connect_options(
    address: &mut Address,
    password: Option<String>,
) -> Result<ConnectOptions, Error> {
    // Require TLS explicitly. Otherwise the servers that this one advertises would be used without
    // it.
    let is_tls = address.scheme == "tls";
    let mut options = ConnectOptions::new().name("holdfast").require_tls(is_tls);
    options = match (address.user.take(), password) {
        (Some(user), Some(password)) => options.user_and_password(user, password),
        (Some(token), None) | (None, Some(token)) => options.token(token),
        (None, None) => options,
    };
    if let Some(file) = address.take_option("creds")? {
        let text = holdfast_text::read_file(&file).map_err(|error| Error::io(&file, &error))?;
        options = options
            .credentials(&text)
            .map_err(|_| Error::invalid(format!("{file} is not a credentials file of NATS")))?;
    }
    if let Some(file) = address.take_option("tlsca")? {
        options = options.add_root_certificates(file.into()).require_tls(true);
    }
    if !address.remaining_options_query().is_empty() {
        return Err(Error::invalid(
            "a NATS URL can have the options stream, erase, creds and tlsca, but no others",
        ));
    }
    Ok(options)
}

/// Connects, and finds or creates the stream. `subject` may end with wildcards.
pub(super) async fn connect(
    options: ConnectOptions,
    servers: &[String],
    subject: &str,
    wanted: Option<&str>,
    notify: Notify,
) -> Result<Context, AttemptError> {
    let client = Box::pin(options.connect(servers))
        .await
        .map_err(classify_connect_error)?;
    let context = jetstream::new(client);
    let found = match context.stream_by_subject(subject).await {
        Ok(found) => found,
        Err(error) if error.kind() == GetStreamByNameErrorKind::NotFound => {
            let name = create_stream(&context, subject, wanted).await?;
            notify(&format!(
                "created the stream {name}, which keeps all messages until you limit it"
            ));
            name
        }
        Err(error) => {
            let why = format!("cannot ask for the stream of the subject: {error}; is JetStream enabled?");
            return Err(AttemptError::Passing(why));
        }
    };
    match wanted {
        Some(wanted) if wanted != found => Err(AttemptError::Lasting(Error::invalid(format!(
            "the subject belongs to the stream {found}, not {wanted}"
        )))),
        _ => Ok(context),
    }
}

/// Creates a stream for the subject, and returns its name.
async fn create_stream(
    context: &Context,
    subject: &str,
    wanted: Option<&str>,
) -> Result<String, AttemptError> {
    let name = wanted.map_or_else(
        || subject.trim_end_matches(".*.*").replace('.', "-"),
        str::to_owned,
    );
    let config = stream::Config {
        name: name.clone(),
        subjects: vec![subject.to_owned()],
        duplicate_window: DUPLICATE_WINDOW,
        ..stream::Config::default()
    };
    match Box::pin(context.create_stream(config)).await {
        Ok(_) => Ok(name),
        Err(error) => {
            let why = format!("cannot create the stream {name}: {error}");
            Err(match error.kind() {
                CreateStreamErrorKind::TimedOut | CreateStreamErrorKind::JetStreamUnavailable => {
                    AttemptError::Passing(why)
                }
                _ => AttemptError::Lasting(Error::invalid(why).hint("name another stream with ?stream=NAME")),
            })
        }
    }
}

fn classify_connect_error(error: ConnectError) -> AttemptError {
    let why = error.to_string();
    match error.kind() {
        _ if why.contains("invalid peer certificate") => {
            AttemptError::Lasting(Error::invalid(why).hint("name the server's CA with ?tlsca=FILE"))
        }
        ConnectErrorKind::Io | ConnectErrorKind::Dns | ConnectErrorKind::TimedOut => {
            AttemptError::Passing(why)
        }
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            AttemptError::Lasting(Error::new(ErrorKind::Denied, why))
        }
        _ => AttemptError::Lasting(Error::invalid(why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_no_wildcards() {
        assert!(check_subject("accounts.changes").is_ok());
        for wrong in ["", "accounts.", "accounts.*", ">", "my accounts"] {
            assert!(check_subject(wrong).is_err(), "{wrong}");
        }
    }
}
