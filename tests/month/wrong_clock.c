/* `machines.sh` preloads this library into the nodes of its machines. The file `clock` in the
 * node's working directory says by how many seconds the machine's clock is ahead. The file is read
 * each time, so the clock can jump while the process runs. If the file is missing, the clock is
 * right.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long ahead_s() {
    char text[16];
    int file = open("clock", O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    ssize_t len = read(file, text, sizeof text - 1);
    close(file);
    if (len <= 0) return 0;
    text[len] = 0;
    return atol(text);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += ahead_s();
    return result;
}
