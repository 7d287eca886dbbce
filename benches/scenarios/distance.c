// Creates a network namespace for each region, and forwards IP packets between them with a delay.
// `src/regions.rs` compiles and starts this program.
//
//     distance COUNTERS ROUND_TRIP_MS...
//
// Region N has the addresses 10.42.N.*, a TUN device `wan`, and its namespace at the descriptor
// 100 + N. The round trip between two regions is the larger of their arguments. The file COUNTERS
// has the bytes that each region has sent. The program prints a line when the devices exist.
//
// The devices take TCP segments of up to 64 KiB at once, as a network card does. So forwarding needs
// little CPU time, and TCP still counts its windows in packets of 1,500 bytes.

#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum {
    REGIONS_MAX = 8,
    FIRST_NAMESPACE_FD = 100,
    HEADER_BYTES = sizeof(struct virtio_net_hdr),
    // The third byte of the destination in an IPv4 header.
    REGION_AT = HEADER_BYTES + 18,
    // Limits how long one busy region can hold up packets that are due.
    READS_IN_A_ROW = 16,
};
static constexpr int64_t SECOND_NS = 1000000000;

struct packet {
    struct packet *next;
    int64_t due_ns;
    size_t length;
    unsigned char bytes[];
};

// The packets on their way from one region to another. TCP's windows limit their number.
struct link {
    struct packet *first, *last;
};

static int regions;
static struct pollfd devices[REGIONS_MAX];
static int64_t one_way_ns[REGIONS_MAX];
static struct link links[REGIONS_MAX][REGIONS_MAX];
static volatile uint64_t *sent_bytes;

static void require(bool is_done, const char *what) {
    if (!is_done) {
        perror(what);
        exit(1);
    }
}

static int64_t now_ns() {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void create_region(int region) {
    require(unshare(CLONE_NEWNET) == 0, "cannot create a network namespace");
    int namespace = open("/proc/self/ns/net", O_RDONLY);
    require(dup2(namespace, FIRST_NAMESPACE_FD + region) >= 0, "cannot keep a network namespace");
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    require(device >= 0, "cannot open /dev/net/tun");
    struct ifreq request = {.ifr_name = "wan", .ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    require(ioctl(device, TUNSETIFF, &request) == 0, "cannot create a TUN device");
    require(ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) == 0, "cannot allow large segments");
    devices[region] = (struct pollfd){.fd = device, .events = POLLIN};
}

static void receive(int from) {
    static unsigned char bytes[HEADER_BYTES + 65536];
    for (int reads = 0; reads < READS_IN_A_ROW; reads++) {
        ssize_t length = read(devices[from].fd, bytes, sizeof bytes);
        if (length < 0) return;
        if (length <= REGION_AT || bytes[HEADER_BYTES] >> 4 != 4 || bytes[REGION_AT] >= regions) continue;
        int to = bytes[REGION_AT];
        struct packet *packet = malloc(sizeof *packet + length);
        require(packet != nullptr, "cannot keep a packet");
        packet->next = nullptr;
        packet->due_ns = now_ns() + (one_way_ns[from] > one_way_ns[to] ? one_way_ns[from] : one_way_ns[to]);
        packet->length = length;
        memcpy(packet->bytes, bytes, length);
        struct link *link = &links[from][to];
        *(link->first ? &link->last->next : &link->first) = packet;
        link->last = packet;
        sent_bytes[from] += length - HEADER_BYTES;
    }
}

// Delivers the packets that are due. Returns when the next one is, but at most a second from now.
static int64_t deliver() {
    int64_t now = now_ns(), next_ns = now + SECOND_NS;
    for (int from = 0; from < regions; from++) {
        for (int to = 0; to < regions; to++) {
            struct link *link = &links[from][to];
            while (link->first && link->first->due_ns <= now) {
                struct packet *packet = link->first;
                link->first = packet->next;
                require(write(devices[to].fd, packet->bytes, packet->length) >= 0, "cannot deliver a packet");
                free(packet);
            }
            if (link->first && link->first->due_ns < next_ns) next_ns = link->first->due_ns;
        }
    }
    return next_ns;
}

int main(int count, char **arguments) {
    regions = count - 2;
    if (regions < 1 || regions > REGIONS_MAX) {
        fprintf(stderr, "usage: distance COUNTERS ROUND_TRIP_MS... (at most %d)\n", REGIONS_MAX);
        return 2;
    }
    int counters = open(arguments[1], O_RDWR | O_CREAT | O_TRUNC, 0644);
    size_t size = regions * sizeof *sent_bytes;
    require(counters >= 0 && ftruncate(counters, size) == 0, "cannot create the counters");
    sent_bytes = mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_SHARED, counters, 0);
    require(sent_bytes != MAP_FAILED, "cannot map the counters");
    for (int region = 0; region < regions; region++) {
        one_way_ns[region] = atoll(arguments[2 + region]) * 1000000 / 2;
        create_region(region);
    }
    prctl(PR_SET_TIMERSLACK, 1);
    puts("ready");
    fflush(stdout);
    for (;;) {
        int64_t wait_ns = deliver() - now_ns();
        if (wait_ns < 0) wait_ns = 0;
        struct timespec wait = {wait_ns / SECOND_NS, wait_ns % SECOND_NS};
        if (ppoll(devices, regions, &wait, nullptr) <= 0) continue;
        for (int region = 0; region < regions; region++) {
            if (devices[region].revents & POLLIN) receive(region);
        }
    }
}
