//! Clients that use more than their share, and their effect on others.

mod answers;
mod connections;
mod crowd;
mod flood;
mod pages;
mod reads;
mod requests;
mod watch;
mod writes;
