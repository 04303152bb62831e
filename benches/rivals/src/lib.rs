//! Interface between the Rust servers and the benchmark that starts them.

use std::{io, net::SocketAddr, process};

/// Prints the server's URL, blocks until standard input closes, and exits the process.
pub fn announce_and_wait(address: SocketAddr) -> ! {
    println!("http://{address}");
    let result = io::copy(&mut io::stdin(), &mut io::sink());
    process::exit(result.is_err().into())
}

/// Maximum number of concurrent streams per connection. The benchmark opens up to 1,024.
pub const MAX_STREAMS: u16 = 2048;
