//! The tools for the tests of users. `rpc/tests/simulation` tests the simulation.

mod faults;
