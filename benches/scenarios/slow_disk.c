/* Simulates a slow disk in the process that preloads this library. src/slow_disk.rs compiles it.
 * HOLDFAST_SLOW_DISK names a file with the fields of `struct disk`. All processes of a node and the
 * benchmark share that file, so the delays can change while the node runs.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct disk {
    _Atomic uint64_t sync_delay_us, read_delay_us, is_uncached, reads, reads_per_second, next_turn_ns;
};

/* Other libraries may read files before this one is set up. */
static struct disk unset, *disk = &unset;

[[gnu::constructor]] static void set_up() {
    const char *path = getenv("HOLDFAST_SLOW_DISK");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    disk = mmap(nullptr, sizeof *disk, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    /* A node with a fast disk would give wrong results. */
    if (disk == MAP_FAILED) abort();
    close(file);
}

/* Sleeps in slices, so that a stall ends as soon as the benchmark takes the delay away. */
static void delay(_Atomic uint64_t *us) {
    for (uint64_t slept = 0, wanted; slept < (wanted = *us);) {
        uint64_t slice = wanted - slept < 50000 ? wanted - slept : 50000;
        struct timespec left = {0, slice * 1000};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
        slept += slice;
    }
}

/* A cloud's disk counts a larger read as several. */
static constexpr int READ_BYTES_MAX = 256 * 1024;

/* Reads take turns in the order of their arrival. An idle disk saves no turns for later. */
static void wait_for_turn(ssize_t bytes) {
    uint64_t rate = disk->reads_per_second, second = 1000000000;
    if (!rate || bytes <= 0) return;
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    uint64_t now = time.tv_sec * second + time.tv_nsec, next = disk->next_turn_ns, turn;
    uint64_t length = (bytes + READ_BYTES_MAX - 1) / READ_BYTES_MAX * second / rate;
    do turn = next > now ? next : now;
    while (!atomic_compare_exchange_weak(&disk->next_turn_ns, &next, turn + length));
    time = (struct timespec){turn / second, turn % second};
    while (turn > now && clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, nullptr) == EINTR) {}
}

/* Drops a part of a file from the page cache. The kernel drops only whole pages. */
static ssize_t forget(int file, off_t offset, ssize_t bytes) {
    if (bytes > 0 && disk->is_uncached) {
        off_t page = sysconf(_SC_PAGESIZE), first = offset / page * page;
        posix_fadvise(file, first, (offset + bytes + page - 1) / page * page - first, POSIX_FADV_DONTNEED);
    }
    return bytes;
}

/* The part of each file that this thread has asked the kernel to read ahead. That is one read of
 * the disk, and the small reads of a compaction within it are none.
 */
static constexpr int FILES = 64;
static thread_local struct ahead {
    int file;
    off_t from, to;
} ahead[FILES];

static struct ahead *ahead_of(int file) {
    return &ahead[(unsigned)file % FILES];
}

static bool is_read_ahead(int file, off_t offset) {
    struct ahead *part = ahead_of(file);
    return part->file == file && part->from <= offset && offset < part->to;
}

#define REAL(name) \
    static typeof(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

#define SYNC(name) \
    int name(int file) { \
        REAL(name); \
        delay(&disk->sync_delay_us); \
        return real(file); \
    }

#define READ(name, Buffer, Count) \
    ssize_t name(int file, Buffer buffer, Count count, off_t offset) { \
        REAL(name); \
        if (is_read_ahead(file, offset)) return real(file, buffer, count, offset); \
        disk->reads++; \
        delay(&disk->read_delay_us); \
        ssize_t bytes = real(file, buffer, count, offset); \
        wait_for_turn(bytes); \
        return forget(file, offset, bytes); \
    }

ssize_t readahead(int file, off64_t offset, size_t bytes) {
    REAL(readahead);
    struct ahead *last = ahead_of(file);
    forget(last->file, last->from, last->to - last->from);
    *last = (struct ahead){file, offset, offset + bytes};
    disk->reads++;
    delay(&disk->read_delay_us);
    wait_for_turn(bytes);
    return real(file, offset, bytes);
}

/* A read that must not wait fails while the disk is slow, rate-limited or uncached. */
ssize_t preadv2(int file, const struct iovec *parts, int count, off_t offset, int flags) {
    REAL(preadv2);
    if (!(flags & RWF_NOWAIT)) return preadv(file, parts, count, offset);
    if (disk->read_delay_us || disk->is_uncached || disk->reads_per_second) {
        errno = EAGAIN;
        return -1;
    }
    ssize_t bytes = real(file, parts, count, offset, flags);
    if (bytes > 0) disk->reads++;
    return bytes;
}

SYNC(fsync)
SYNC(fdatasync)
READ(pread, void *, size_t)
READ(pread64, void *, size_t)
READ(preadv, const struct iovec *, int)
READ(preadv64, const struct iovec *, int)
