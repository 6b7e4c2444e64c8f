// An LD_PRELOAD library that lets the fault tests inject faults into an unmodified node:
//
//  * Power cuts. It logs how much of each file was synced and which entries a directory had when it was synced,
//    and it saves unlinked files and overwritten bytes. A test can then kill the node and reduce every directory
//    and file to what a disk is guaranteed to retain.
//  * Full disks. It fails the writes to certain files.
//  * Clock skew. It shifts the wall clock, and no other clock, by an offset that a test can change at any time.
//
// CONCLAVE_TEST_SYNC_LOG      file to which each successful sync or truncation appends a line:
//                               F device inode birth bytes      a file was synced
//                               T device inode birth bytes      a file was truncated
//                               D device inode birth /name/device/inode/birth/name/...
// CONCLAVE_TEST_REMOVED       directory on the same file system that gets a hard link, named
//                             device-inode-birth, to each regular file that was unlinked or replaced
// CONCLAVE_TEST_OVERWRITTEN   directory with a file device-inode-birth for each file that pwrite overwrote since
//                             its last sync. Each record is offset and length (8 bytes each), then the old bytes.
// CONCLAVE_TEST_NO_DIRECTORY_SYNC  if set, directory syncs are not logged, as if they never happened
// CONCLAVE_TEST_KILL_AT_SYNC  N: the process is killed instead of performing its Nth sync, counted from 1
// CONCLAVE_TEST_COUNT_SYNCS_FROM  TEXT: those syncs are counted from the first one of a file whose path contains it
// CONCLAVE_TEST_UNSYNCED_FILES  TEXT: syncs of files whose path contains it are not logged
// CONCLAVE_TEST_FULL_FILES    TEXT: write fails with ENOSPC for files whose path contains it
// CONCLAVE_TEST_CLOCK_OFFSET  file that contains the wall clock's offset in milliseconds, as text
//
// An empty TEXT selects no file.
//
// Build: cc -shared -fPIC -O1 -o faults.so faults.c
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// Identifies a file. Inode numbers are reused, so the birth time is needed too.
struct identity {
  uint64_t device;
  uint64_t inode;
  uint64_t birth_ns;
};

static int look(int directory, const char *path, struct statx *found, struct identity *identity) {
  unsigned wanted = STATX_TYPE | STATX_INO | STATX_SIZE | STATX_BTIME;
  if (statx(directory, path, AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW, wanted, found) != 0) return -1;
  identity->device = makedev(found->stx_dev_major, found->stx_dev_minor);
  identity->inode = found->stx_ino;
  identity->birth_ns = (uint64_t)found->stx_btime.tv_sec * 1000000000u + found->stx_btime.tv_nsec;
  return 0;
}

static int opened_once(int *descriptor, const char *variable, int flags) {
  if (*descriptor == -2) {
    const char *path = getenv(variable);
    *descriptor = path ? open(path, flags | O_CLOEXEC, 0600) : -1;
  }
  return *descriptor;
}

static int sync_log(void) {
  static int descriptor = -2;
  return opened_once(&descriptor, "CONCLAVE_TEST_SYNC_LOG", O_WRONLY | O_APPEND | O_CREAT);
}

static int removed(void) {
  static int descriptor = -2;
  return opened_once(&descriptor, "CONCLAVE_TEST_REMOVED", O_RDONLY | O_DIRECTORY);
}

static int overwritten(void) {
  static int descriptor = -2;
  return opened_once(&descriptor, "CONCLAVE_TEST_OVERWRITTEN", O_RDONLY | O_DIRECTORY);
}

struct name {
  char text[72];
};

static struct name name_of(const struct identity *identity) {
  struct name name;
  snprintf(name.text, sizeof name.text, "%" PRIu64 "-%" PRIu64 "-%" PRIu64, identity->device, identity->inode,
           identity->birth_ns);
  return name;
}

// Aborts, because a sync that is not logged would look like data loss.
static _Noreturn void give_up(const char *why) {
  dprintf(STDERR_FILENO, "faults.so: %s: %s\n", why, strerror(errno));
  abort();
}

// Returns a directory's entries, each with the identity of its file. The caller frees the text.
static char *names_in(int descriptor) {
  char *text = NULL;
  size_t length = 0;
  FILE *out = open_memstream(&text, &length);
  int again = openat(descriptor, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  DIR *directory = again >= 0 ? fdopendir(again) : NULL;
  if (!out || !directory) give_up("cannot read a directory");
  for (struct dirent *entry; (entry = readdir(directory));) {
    if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..")) continue;
    struct statx found;
    struct identity identity;
    // The sync is not guaranteed to cover an entry that is removed concurrently.
    if (look(descriptor, entry->d_name, &found, &identity) != 0) continue;
    fprintf(out, "/%s/%" PRIu64 "/%" PRIu64 "/%" PRIu64, entry->d_name, identity.device, identity.inode,
            identity.birth_ns);
  }
  closedir(directory);
  fclose(out);
  return text;
}

// Whether the path of an open file contains the text of an environment variable.
static int is_selected(int descriptor, const char *variable) {
  const char *text = getenv(variable);
  if (!text || !*text) return 0;
  char link[32], path[PATH_MAX];
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
  ssize_t length = readlink(link, path, sizeof path - 1);
  if (length < 0) return 0;
  path[length] = 0;
  return strstr(path, text) != NULL;
}

static void die_if_due(int descriptor) {
  static atomic_long syncs;
  const char *due = getenv("CONCLAVE_TEST_KILL_AT_SYNC");
  if (!due) return;
  const char *from = "CONCLAVE_TEST_COUNT_SYNCS_FROM";
  if (syncs == 0 && getenv(from) && !is_selected(descriptor, from)) return;
  if (++syncs == atol(due)) raise(SIGKILL);
}

ssize_t write(int descriptor, const void *bytes, size_t length) {
  if (is_selected(descriptor, "CONCLAVE_TEST_FULL_FILES")) {
    errno = ENOSPC;
    return -1;
  }
  return syscall(SYS_write, descriptor, bytes, length);
}

// Syncs a file or directory and logs it. The size and entries are read first, because the sync is only guaranteed to
// cover those. A record starts with a newline and ends with ";", so one that a kill tore can be told from the next.
static int noted_sync(int descriptor, long call) {
  struct statx before;
  struct identity identity;
  char *line = NULL;
  die_if_due(descriptor);
  if (sync_log() >= 0 && look(descriptor, "", &before, &identity) == 0) {
    int length = 0;
    if (S_ISREG(before.stx_mode) && !is_selected(descriptor, "CONCLAVE_TEST_UNSYNCED_FILES")) {
      length = asprintf(&line, "\nF %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 ";", identity.device,
                        identity.inode, identity.birth_ns, (uint64_t)before.stx_size);
    } else if (S_ISDIR(before.stx_mode) && !getenv("CONCLAVE_TEST_NO_DIRECTORY_SYNC")) {
      char *names = names_in(descriptor);
      length = asprintf(&line, "\nD %" PRIu64 " %" PRIu64 " %" PRIu64 " %s;", identity.device,
                        identity.inode, identity.birth_ns, names);
      free(names);
    }
    if (length < 0) give_up("no memory");
  }
  int result = (int)syscall(call, descriptor);
  if (result == 0 && line) {
    size_t length = strlen(line);
    if (write(sync_log(), line, length) != (ssize_t)length) give_up("cannot log a sync");
  }
  free(line);
  if (result == 0 && overwritten() >= 0 && look(descriptor, "", &before, &identity) == 0)
    syscall(SYS_unlinkat, overwritten(), name_of(&identity).text, 0);
  return result;
}

// Saves the bytes that a write replaces, because a power cut may restore them until the file is synced. Assumes that
// one thread at a time writes to the file.
static void keep_bytes(int descriptor, size_t length, off_t at) {
  struct statx found;
  struct identity identity;
  if (overwritten() < 0 || look(descriptor, "", &found, &identity) != 0 || !S_ISREG(found.stx_mode)) return;
  if (at < 0 || (uint64_t)at >= found.stx_size) return;
  if (length > found.stx_size - (uint64_t)at) length = found.stx_size - (uint64_t)at;
  uint64_t header[2] = {(uint64_t)at, length};
  char *record = malloc(sizeof header + length);
  if (!record) give_up("no memory");
  memcpy(record, header, sizeof header);
  if (pread(descriptor, record + sizeof header, length, at) != (ssize_t)length) give_up("cannot read the bytes to be overwritten");
  int out = openat(overwritten(), name_of(&identity).text, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
  if (out < 0 || write(out, record, sizeof header + length) != (ssize_t)(sizeof header + length))
    give_up("cannot save the bytes to be overwritten");
  close(out);
  free(record);
}

ssize_t pwrite64(int descriptor, const void *bytes, size_t length, off64_t at) {
  keep_bytes(descriptor, length, at);
  return syscall(SYS_pwrite64, descriptor, bytes, length, at);
}

ssize_t pwrite(int descriptor, const void *bytes, size_t length, off_t at) {
  return pwrite64(descriptor, bytes, length, at);
}

// Logs a truncation, because earlier syncs do not cover what is later written beyond the new length.
int ftruncate64(int descriptor, off64_t length) {
  struct statx before;
  struct identity identity;
  int is_known = sync_log() >= 0 && look(descriptor, "", &before, &identity) == 0;
  int result = (int)syscall(SYS_ftruncate, descriptor, length);
  if (result == 0 && is_known && (uint64_t)length < before.stx_size)
    dprintf(sync_log(), "\nT %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 ";", identity.device, identity.inode,
            identity.birth_ns, (uint64_t)length);
  return result;
}

int ftruncate(int descriptor, off_t length) { return ftruncate64(descriptor, length); }

int fsync(int descriptor) { return noted_sync(descriptor, SYS_fsync); }
int fdatasync(int descriptor) { return noted_sync(descriptor, SYS_fdatasync); }

// Saves a file before it is unlinked, because a power cut may restore its entry until the directory is synced.
static void keep(int directory, const char *path) {
  struct statx found;
  struct identity identity;
  if (removed() < 0 || look(directory, path, &found, &identity) != 0 || !S_ISREG(found.stx_mode)) return;
  // The link may exist already, because a file can have several names.
  syscall(SYS_linkat, directory, path, removed(), name_of(&identity).text, 0);
}

int unlinkat(int directory, const char *path, int flags) {
  if (!(flags & AT_REMOVEDIR)) keep(directory, path);
  return (int)syscall(SYS_unlinkat, directory, path, flags);
}

int unlink(const char *path) { return unlinkat(AT_FDCWD, path, 0); }

int renameat2(int from_directory, const char *from, int to_directory, const char *to, unsigned flags) {
  keep(to_directory, to);
  return (int)syscall(SYS_renameat2, from_directory, from, to_directory, to, flags);
}

int renameat(int from_directory, const char *from, int to_directory, const char *to) {
  return renameat2(from_directory, from, to_directory, to, 0);
}

int rename(const char *from, const char *to) { return renameat2(AT_FDCWD, from, AT_FDCWD, to, 0); }

static int64_t clock_offset_ms(void) {
  static int descriptor = -2;
  if (opened_once(&descriptor, "CONCLAVE_TEST_CLOCK_OFFSET", O_RDONLY) < 0) return 0;
  char text[32];
  ssize_t length = pread(descriptor, text, sizeof text - 1, 0);
  if (length <= 0) return 0;
  text[length] = 0;
  return strtoll(text, NULL, 10);
}

static void move(struct timespec *time, int64_t offset_ms) {
  int64_t ns = (int64_t)time->tv_nsec + (offset_ms % 1000) * 1000000;
  time->tv_sec += offset_ms / 1000;
  if (ns < 0) ns += 1000000000, time->tv_sec -= 1;
  if (ns >= 1000000000) ns -= 1000000000, time->tv_sec += 1;
  time->tv_nsec = ns;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = (int)syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
    move(time, clock_offset_ms());
  return result;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  (void)zone;
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  time->tv_sec = now.tv_sec;
  time->tv_usec = now.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *result) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (result) *result = now.tv_sec;
  return now.tv_sec;
}

// Converts a deadline on the shifted clock to the kernel's clock. Otherwise a caller such as RocksDB's rate limiter
// would wait for hours.
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
  // A deadline this small is on the monotonic clock, which counts from boot.
  if (until->tv_sec < 1000000000) return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
  struct timespec real = *until;
  move(&real, -clock_offset_ms());
  return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &real);
}
