//! The reports of a run.

pub(crate) mod json;
pub(crate) mod rules;
pub(crate) mod svg;
pub(crate) mod table;
