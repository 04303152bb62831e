/* Replaces the header of an SDK in `.ci/parts/platform`. Only for `cargo check`. */
#include <stddef.h>

void *memcpy(void *, const void *, size_t);
void *memmove(void *, const void *, size_t);
void *memset(void *, int, size_t);
int memcmp(const void *, const void *, size_t);
