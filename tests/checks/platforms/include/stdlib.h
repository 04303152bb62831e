/* Replaces the header of an SDK in `.ci/parts/platform`. Only for `cargo check`. */
#include <stddef.h>

void *calloc(size_t, size_t);
void *malloc(size_t);
void free(void *);
