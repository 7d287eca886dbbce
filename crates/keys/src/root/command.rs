//! Runs the command that prints a root key.
//!
//! The command gets the environment of this process and no input. It is killed when it takes too
//! long, prints too much, or its caller stops waiting. It stays in our process group, so that it
//! can ask for a passphrase on the terminal, and Ctrl-C ends it.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use zeroize::Zeroizing;

use super::KeySourceError;
use super::text::KEY_SOURCE_BYTES_MAX;

pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of another program's error text when an error message quotes it.
const QUOTED_ERROR_CHARS_MAX: usize = 300;

/// Runs the command, and returns its standard output. `words` is not empty.
pub(super) async fn run_key_command(
    words: &[String],
    timeout: Duration,
) -> Result<Zeroizing<Vec<u8>>, KeySourceError> {
    let child = Command::new(&words[0])
        .args(&words[1..])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = KillOnDrop(child.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => KeySourceError::permanent(format!(
            "it cannot be started: {error}; name an executable program, and each argument as a word of its own"
        )),
        _ => KeySourceError::transient(format!("it cannot be started: {error}")),
    })?);
    let output = tokio::time::timeout(timeout, child.wait_for_output()).await;
    output.map_err(|_| {
        KeySourceError::transient(format!(
            "it did not end within {timeout:?} and was killed; check the service that it asks"
        ))
    })?
}

struct KillOnDrop(Child);

impl KillOnDrop {
    async fn wait_for_output(&mut self) -> Result<Zeroizing<Vec<u8>>, KeySourceError> {
        let (output, errors) =
            tokio::try_join!(read_pipe(self.0.stdout.take()), read_pipe(self.0.stderr.take()))?;
        // The command has closed its pipes, so it will exit soon.
        let status = loop {
            match self.0.try_wait().map_err(pipe_error)? {
                Some(status) => break status,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        if status.success() {
            return Ok(output);
        }
        let errors = String::from_utf8_lossy(&errors);
        let last = errors.lines().rfind(|line| !line.trim().is_empty());
        let said = last.map_or(String::new(), |line| {
            format!(" and said \"{}\"", redact_output(line))
        });
        Err(KeySourceError::transient(format!(
            "it failed ({status}){said}; run it by hand as this user to see more"
        )))
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // `kill` and `wait` do nothing if the command has exited.
        if self.0.kill().is_ok() {
            let _ = self.0.wait();
        }
    }
}

async fn read_pipe(pipe: Option<impl Into<OwnedFd>>) -> Result<Zeroizing<Vec<u8>>, KeySourceError> {
    let pipe = pipe.expect("the command was started with pipes");
    let pipe = Receiver::from_owned_fd(pipe.into()).map_err(pipe_error)?;
    let mut content = Zeroizing::new(Vec::with_capacity(8192));
    let mut limited = pipe.take(KEY_SOURCE_BYTES_MAX as u64 + 1);
    limited.read_to_end(&mut content).await.map_err(pipe_error)?;
    if content.len() > KEY_SOURCE_BYTES_MAX {
        return Err(KeySourceError::permanent(
            "it printed more than 1 MiB and was killed; it must print only keys",
        ));
    }
    Ok(content)
}

fn pipe_error(error: io::Error) -> KeySourceError {
    KeySourceError::transient(format!("its output cannot be read: {error}"))
}

/// Shortens another program's error text to one line, and hides words that could be keys or tokens.
pub(super) fn redact_output(text: &str) -> String {
    let could_be_secret = |word: &str| {
        let mut runs = word.split(|one: char| !one.is_ascii_alphanumeric() && !"+/=_-".contains(one));
        runs.any(|run| run.len() >= 32 || (run.len() >= 20 && run.contains(|one: char| one.is_ascii_digit())))
    };
    let words = text.split(|one: char| one.is_whitespace() || one.is_control());
    let words = words.filter(|word| !word.is_empty());
    let words: Vec<&str> = words
        .map(|word| if could_be_secret(word) { "[hidden]" } else { word })
        .collect();
    words.join(" ").chars().take(QUOTED_ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Vec<String> {
        ["sh", "-c", script].map(String::from).into()
    }

    #[tokio::test]
    async fn a_failure_is_explained_without_secrets() {
        let key = "ab".repeat(32);
        let script = format!("echo {key}; echo \"AccessDeniedException for key={key}\" >&2; exit 3");
        let cause = run_key_command(&shell(&script), COMMAND_TIMEOUT)
            .await
            .unwrap_err();
        let expected = "it failed (exit status: 3) and said \"AccessDeniedException for [hidden]\"";
        assert!(cause.why.starts_with(expected) && cause.may_pass, "{cause:?}");
        let cause = run_key_command(&["cat root.key".to_owned()], COMMAND_TIMEOUT)
            .await
            .unwrap_err();
        assert!(
            cause.why.contains("a word of its own") && !cause.may_pass,
            "{cause:?}"
        );
        let cause = run_key_command(&shell("exec head -c 3000000 /dev/zero"), COMMAND_TIMEOUT)
            .await
            .unwrap_err();
        assert!(cause.why.contains("more than 1 MiB"), "{cause:?}");
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_killed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pid");
        let script = format!("echo $$ > {}; exec sleep 60", file.display());
        let cause = run_key_command(&shell(&script), Duration::from_secs(2))
            .await
            .unwrap_err();
        assert!(
            cause.why.contains("did not end within 2s") && cause.may_pass,
            "{cause:?}"
        );
        let pid = std::fs::read_to_string(file).unwrap();
        assert!(
            run_key_command(&shell(&format!("kill -0 {pid}")), COMMAND_TIMEOUT)
                .await
                .is_err()
        );
    }
}
