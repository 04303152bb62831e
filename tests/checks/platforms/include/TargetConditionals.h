/* Replaces the header of an SDK in `.ci/parts/platform`. Only for `cargo check`. */
