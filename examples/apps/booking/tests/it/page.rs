//! The page, over HTTP and in a browser.

mod accessibility;
mod begin;
mod browser;
mod expiry;
mod flows;
mod live;
mod local_time;
mod narrow;
mod organise;
mod pages;
mod protection;
mod visitor;
mod walk;

pub(crate) use self::live::Events;
