//! What a node does by itself.

pub(crate) mod background;
pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod indexing;
pub(crate) mod retention;
pub(crate) mod scrubbing;
