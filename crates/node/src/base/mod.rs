//! What all other folders use: deadlines, failures, permits, guards, traces and the table of methods.

pub(crate) mod admission;
pub(crate) mod alarms;
pub(crate) mod clock;
pub(crate) mod deadline;
pub(crate) mod declared;
pub(crate) mod disk;
pub(crate) mod failure;
pub(crate) mod lifecycle;
pub(crate) mod methods;
pub(crate) mod metric_definitions;
pub(crate) mod spans;
pub(crate) mod stages;
pub(crate) mod trace;
