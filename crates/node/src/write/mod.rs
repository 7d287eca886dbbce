//! The write path.

pub(crate) mod feature_level;
pub(crate) mod jobs;
pub(crate) mod level1;
pub(crate) mod queue;
pub(crate) mod sequencer;
pub(crate) mod write_path;
