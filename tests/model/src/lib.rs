//! A model of the protocol in `docs/internals/protocol.md`, which managers use to wait for a lock
//! and pass it on.
//!
//! The checker visits every state that a few managers and waiters can reach with a bounded number
//! of faults, and reports any state that violates a property.

mod action;
mod canonical;
mod config;
mod display;
pub mod fleet;
mod manager;
mod message;
mod model;
pub mod permits;
pub mod properties;
pub mod quorum;
mod scripts;
pub mod shares;
mod state;
mod step;
mod trace;
mod view;

pub use action::Action;
pub use canonical::State;
pub use config::{Broken, Config, Kinds, Times};
pub use message::{Block, Push, Request, Token};
pub use model::LockModel;
pub use state::{Health, Inbox};
pub use trace::{SectionView, Step, Trace, trace};
pub use view::{LockView, ManagerView, PhaseView, Response, ServedView, View};
