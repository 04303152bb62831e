/* Replaces the header of an SDK in `.ci/platforms`. Only for `cargo check`. */
