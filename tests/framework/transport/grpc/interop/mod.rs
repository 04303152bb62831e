//! Calls between blixard-rpc and unmodified tonic, in every shape and in both directions. The code of
//! tonic's clients and servers is generated from the `.proto` files that the traits print.

mod bytes_codec;
mod existing_proto;
mod health;
mod host;
mod load_balancing;
mod schema;
mod service;
mod stock;
mod stock_client;
mod stock_server;
