//! Programs that use the macros. The programs in `pass/` must compile and run. The programs in `fail/` must fail with the compiler messages in
//! the `.stderr` files next to them. They must compile with the corrections in `advice.txt`.
