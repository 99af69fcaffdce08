//! Clients that use more than their share, and their effect on others.

mod answers;
mod audit;
mod callers;
mod connections;
mod flood;
mod pages;
mod queues;
mod reads;
mod requests;
mod watch;
mod writes;
