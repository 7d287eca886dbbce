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

use super::Cause;
use super::text::BYTES_MAX;

pub(super) const TIME_MAX: Duration = Duration::from_secs(30);
/// How much of a foreign text a message quotes.
const QUOTE_CHARACTERS_MAX: usize = 300;

/// What the command has printed. `words` is not empty.
pub(super) async fn run(words: &[String], time_max: Duration) -> Result<Zeroizing<Vec<u8>>, Cause> {
    let child = Command::new(&words[0])
        .args(&words[1..])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = Running(child.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => Cause::lasting(format!(
            "it cannot be started: {error}; name an executable program, and each argument as a word of its own"
        )),
        _ => Cause::passing(format!("it cannot be started: {error}")),
    })?);
    let output = tokio::time::timeout(time_max, child.output()).await;
    output.map_err(|_| {
        Cause::passing(format!(
            "it did not end within {time_max:?} and was killed; check the service that it asks"
        ))
    })?
}

struct Running(Child);

impl Running {
    async fn output(&mut self) -> Result<Zeroizing<Vec<u8>>, Cause> {
        let (output, errors) = tokio::try_join!(drain(self.0.stdout.take()), drain(self.0.stderr.take()))?;
        // The pipes are closed, so the end is near.
        let status = loop {
            match self.0.try_wait().map_err(unreadable)? {
                Some(status) => break status,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        if status.success() {
            return Ok(output);
        }
        let errors = String::from_utf8_lossy(&errors);
        let last = errors.lines().rfind(|line| !line.trim().is_empty());
        let said = last.map_or(String::new(), |line| format!(" and said \"{}\"", quote(line)));
        Err(Cause::passing(format!(
            "it failed ({status}){said}; run it by hand as this user to see more"
        )))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both do nothing if the command has ended.
        if self.0.kill().is_ok() {
            let _ = self.0.wait();
        }
    }
}

async fn drain(pipe: Option<impl Into<OwnedFd>>) -> Result<Zeroizing<Vec<u8>>, Cause> {
    let pipe = pipe.expect("the command was started with pipes");
    let pipe = Receiver::from_owned_fd(pipe.into()).map_err(unreadable)?;
    let mut content = Zeroizing::new(Vec::with_capacity(8192));
    let mut limited = pipe.take(BYTES_MAX as u64 + 1);
    limited.read_to_end(&mut content).await.map_err(unreadable)?;
    if content.len() > BYTES_MAX {
        return Err(Cause::lasting(
            "it printed more than 1 MiB and was killed; it must print only keys",
        ));
    }
    Ok(content)
}

fn unreadable(error: io::Error) -> Cause {
    Cause::passing(format!("its output cannot be read: {error}"))
}

/// Another program's complaint, as one short line without words that could be keys or tokens.
pub(super) fn quote(text: &str) -> String {
    let could_be_secret = |word: &str| {
        let mut runs = word.split(|one: char| !one.is_ascii_alphanumeric() && !"+/=_-".contains(one));
        runs.any(|run| run.len() >= 32 || (run.len() >= 20 && run.contains(|one: char| one.is_ascii_digit())))
    };
    let words = text.split(|one: char| one.is_whitespace() || one.is_control());
    let words = words.filter(|word| !word.is_empty());
    let words: Vec<&str> = words
        .map(|word| if could_be_secret(word) { "[hidden]" } else { word })
        .collect();
    words.join(" ").chars().take(QUOTE_CHARACTERS_MAX).collect()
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
        let cause = run(&shell(&script), TIME_MAX).await.unwrap_err();
        let expected = "it failed (exit status: 3) and said \"AccessDeniedException for [hidden]\"";
        assert!(cause.why.starts_with(expected) && cause.may_pass, "{cause:?}");
        let cause = run(&["cat root.key".to_owned()], TIME_MAX).await.unwrap_err();
        assert!(
            cause.why.contains("a word of its own") && !cause.may_pass,
            "{cause:?}"
        );
        let cause = run(&shell("exec head -c 3000000 /dev/zero"), TIME_MAX)
            .await
            .unwrap_err();
        assert!(cause.why.contains("more than 1 MiB"), "{cause:?}");
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_killed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pid");
        let script = format!("echo $$ > {}; exec sleep 60", file.display());
        let cause = run(&shell(&script), Duration::from_secs(2)).await.unwrap_err();
        assert!(
            cause.why.contains("did not end within 2s") && cause.may_pass,
            "{cause:?}"
        );
        let pid = std::fs::read_to_string(file).unwrap();
        assert!(run(&shell(&format!("kill -0 {pid}")), TIME_MAX).await.is_err());
    }
}
