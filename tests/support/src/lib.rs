//! Helpers that the test packages share: endpoints, a network lab, proxies, certificates, seeds and the tools of other languages.

pub mod folder;
pub mod lab;
pub mod lasting;
pub mod ledger;
pub mod limits;
pub mod net;
pub mod process;
pub mod secrets;
pub mod seed;
pub mod talk;
pub mod tcp;
pub mod tools;
pub mod udp;
