// Sets mimalloc's options before `main` runs. This is C because Rust needs `unsafe` for the call, and not a flag in
// .cargo/config.toml because `cargo install --git` does not read that file.

#include <mimalloc.h>

// mimalloc returns memory to the system one part of an arena at a time, which does not work for locked memory. Larger
// allocations than this are therefore mapped and unmapped directly. Without the limit, a node with a million secrets
// held 300 MiB of freed memory.
#define MAX_ARENA_OBJECT_KIB 256

__attribute__((constructor)) static void set_allocator_options(void) {
    mi_option_set_default(mi_option_arena_max_object_size, MAX_ARENA_OBJECT_KIB);
}
