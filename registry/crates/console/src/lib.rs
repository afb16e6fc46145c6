//! The web console: server-rendered pages under `/ui/`, with one embedded style sheet and script.
//!
//! [`Console::respond`] turns an HTTP request into calls of a [`Backend`], which authenticates, authorizes and
//! audits them. The console stores nothing between requests, so any node can serve any browser.

mod action;
mod backend;
mod format;
mod pages;
mod paging;
mod problem;
mod query;
mod routes;
mod security;
mod session;
mod widgets;

pub use action::Command;
pub use backend::{Backend, Catalog, Outcome, Staleness};
pub use problem::Problem;
pub use routes::{Console, Settings};
