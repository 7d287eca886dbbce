//! Changes the log level at runtime. The program that runs the node owns the logger, and gives the
//! node a function that sets its level.

use holdfast_node_base::failure::Failure;
use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

/// Sets the log level of the process, or says why it cannot.
type SetLevelFn = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// The level of the log.
pub struct LogLevel {
    /// The setting `log.level`.
    configured: String,
    state: Mutex<LevelState>,
}

struct LevelState {
    /// The current level, as the operator wrote it.
    level: String,
    change: Option<SetLevelFn>,
}

impl LogLevel {
    /// Starts at the configured level, which cannot be changed until a setter is installed.
    pub fn new(configured: &str) -> Self {
        LogLevel {
            configured: configured.to_owned(),
            state: Mutex::new(LevelState {
                level: configured.to_owned(),
                change: None,
            }),
        }
    }

    /// Installs the function that sets the level.
    pub fn install_setter(&self, change: SetLevelFn) {
        self.state.lock().change = Some(change);
    }

    /// The current level. Empty if no setter is installed, because the node then does not know the
    /// level.
    pub(crate) fn current(&self) -> String {
        let state = self.state.lock();
        match state.change {
            Some(_) => state.level.clone(),
            None => String::new(),
        }
    }

    /// Sets the level, and returns it. `None` restores the configured level.
    pub fn set(&self, level: Option<String>) -> Result<String, Failure> {
        let mut state = self.state.lock();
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configured_level_can_be_restored() {
        let log_level = LogLevel::new("info");
        assert_eq!(log_level.current(), "", "not known yet");
        let refused = log_level.set(Some("debug".into())).unwrap_err();
        assert_eq!(refused.reason(), Reason::NodeNotServing);

        log_level.install_setter(Box::new(|level| match level {
            "loud" => Err("is not a level".into()),
            _ => Ok(()),
        }));
        assert_eq!(log_level.set(Some("debug".into())).unwrap(), "debug");
        let refused = log_level.set(Some("loud".into())).unwrap_err();
        assert_eq!(refused.reason(), Reason::InvalidField);
        assert_eq!(log_level.current(), "debug");
        assert_eq!(log_level.set(None).unwrap(), "info");
        assert_eq!(log_level.current(), "info");
    }
}
