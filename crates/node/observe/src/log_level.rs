//! Changes the log level at runtime. The program that runs the node owns the logger, and gives the
//! node a function that sets its level.

use holdfast_node_base::failure::Failure;
use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

/// Sets the log level of the process, or says why it cannot.
type SetLevel = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// The level of the log.
pub struct LogLevel {
    /// The setting `log.level`.
    configured: String,
    state: Mutex<State>,
}

struct State {
    /// The current level, as the operator wrote it.
    level: String,
    change: Option<SetLevel>,
}

impl LogLevel {
    /// Starts at the configured level, which cannot be changed until a setter is installed.
    pub fn new(configured: &str) -> Self {
        LogLevel {
            configured: configured.to_owned(),
            state: Mutex::new(State {
                level: configured.to_owned(),
                change: None,
            }),
        }
    }

    /// Installs the function that sets the level.
    pub fn changes_with(&self, change: SetLevel) {
        self.lock().change = Some(change);
    }

    /// The level now. Empty if the node does not know it, because it cannot change it.
    pub(crate) fn now(&self) -> String {
        let state = self.lock();
        match state.change {
            Some(_) => state.level.clone(),
            None => String::new(),
        }
    }

    /// Sets the level, and returns it. `None` restores the configured level.
    pub fn set(&self, level: Option<String>) -> Result<String, Failure> {
        let mut state = self.lock();
        let Some(change) = &state.change else {
            return Err(Failure::new(
                Reason::NodeNotServing,
                "this node is still starting, or its program does not let it change the log level",
            ));
        };
        let level = level.unwrap_or_else(|| self.configured.clone());
        change(&level).map_err(|why| Rejection::Invalid(vec![FieldViolation::new("level", why)]))?;
        state.level.clone_from(&level);
        Ok(level)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configured_level_can_be_restored() {
        let log_level = LogLevel::new("info");
        assert_eq!(log_level.now(), "", "not known yet");
        let refused = log_level.set(Some("debug".into())).unwrap_err();
        assert_eq!(refused.reason(), Reason::NodeNotServing);

        log_level.changes_with(Box::new(|level| match level {
            "loud" => Err("is not a level".into()),
            _ => Ok(()),
        }));
        assert_eq!(log_level.set(Some("debug".into())).unwrap(), "debug");
        let refused = log_level.set(Some("loud".into())).unwrap_err();
        assert_eq!(refused.reason(), Reason::InvalidField);
        assert_eq!(log_level.now(), "debug");
        assert_eq!(log_level.set(None).unwrap(), "info");
        assert_eq!(log_level.now(), "info");
    }
}
