//! Servers with roles and mutual TLS: ten times as many callers as a limit allows do not affect nodes and operators.

mod callers;
mod shares;
mod strangers;
