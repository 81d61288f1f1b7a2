//! Tests that run the service as a process and call it over HTTP.

mod api;
mod attacks;
mod bookings;
mod command;
mod crowds;
mod disconnects;
mod dumps;
mod floods;
mod late_writes;
mod memory;
mod operations;
mod organisers;
mod page;
mod passwords;
mod repeats;
mod repository;
#[path = "../../../support/dumps/restore.rs"]
mod restore;
mod samples;
mod service;
mod storm;
