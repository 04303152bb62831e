//! The life of a connection: listeners, TLS, limits, keep-alive, maximum age, draining and rolling restarts.

mod drain;
mod keep_alive;
mod limits;
mod listeners;
mod max_age;
mod rolling_restart;
mod tls;
#[cfg(unix)]
mod unix_sockets;
