// Usage: delays TOTALS_FILE SYNC_MS ROUND_TRIP_MS PROGRAM...
//
// Runs a program, and delays the syncs and packets of all its processes. Both delays are in the kernel's interface, so they
// treat Go, which does not call libc, like Node.js. Seccomp holds each sync, and a TUN device holds each packet.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/if_tun.h>
#include <linux/seccomp.h>
#include <net/if.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define HELD_MAX 1024
#define HOLD(call) BPF_JUMP(BPF_JMP | BPF_JEQ, call, 0, 1), BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF)

// The layout of TOTALS_FILE, which delays.ts reads: first the syncs, then the packets.
struct total { double count, held_ms; };
struct held { double since_ms; __u64 sync_id; ssize_t size; char packet[65536]; };
// All items of a queue have the same delay, so the first is due first.
struct queue { int fd; double delay_ms; unsigned first, end; struct held items[HELD_MAX]; };

static struct queue syncs, packets;

static long must(long result, const char *what) {
  if (result < 0) err(1, "%s", what);
  return result;
}

static double now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

// Applies to this process too, which makes none of these calls.
static int intercept_syncs(void) {
  struct sock_filter filter[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
    HOLD(SYS_fsync), HOLD(SYS_fdatasync), HOLD(SYS_pwrite64), HOLD(SYS_pwritev),
    BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
  };
  struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
  // Without the second flag, each of Go's preemption signals would restart the delay.
  int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  return must(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program), "seccomp");
}

// A write is a sync if its file was opened with O_DSYNC.
static int is_sync(struct seccomp_notif *call) {
  if (call->data.nr == SYS_fsync || call->data.nr == SYS_fdatasync) return 1;
  char path[64];
  unsigned flags = 0;
  snprintf(path, sizeof path, "/proc/%u/fdinfo/%d", call->pid, (int)call->data.args[0]);
  FILE *info = fopen(path, "r");
  if (info == NULL) return 0;
  int found = fscanf(info, "pos: %*d flags: %o", &flags);
  fclose(info);
  return found == 1 && (flags & O_DSYNC);
}

// Fails only if the caller has been killed.
static void resume_call(__u64 id) {
  struct seccomp_notif_resp response = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  ioctl(syncs.fd, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static struct held *hold(struct queue *queue) {
  if (queue->end - queue->first == HELD_MAX) errx(1, "more than %d syncs or packets are held", HELD_MAX);
  struct held *item = &queue->items[queue->end++ % HELD_MAX];
  item->since_ms = now_ms();
  return item;
}

// Returns the time until the next item is due.
static double release_due(struct queue *queue, struct total *total) {
  for (; queue->first != queue->end; queue->first++) {
    struct held *item = &queue->items[queue->first % HELD_MAX];
    double held_ms = now_ms() - item->since_ms;
    if (held_ms < queue->delay_ms) return queue->delay_ms - held_ms;
    total->count += 1;
    total->held_ms += held_ms;
    if (queue == &syncs) resume_call(item->sync_id);
    else must(write(queue->fd, item->packet, item->size), "write a packet");
  }
  return 100;
}

int main(int count, char **args) {
  int file = must(open(args[1], O_RDWR | O_CREAT | O_TRUNC, 0600), args[1]);
  must(ftruncate(file, 2 * sizeof(struct total)), args[1]);
  struct total *totals = mmap(NULL, 2 * sizeof(struct total), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  syncs.delay_ms = atof(args[2]);
  packets.delay_ms = atof(args[3]) / 2;
  struct ifreq device = {.ifr_name = "delays", .ifr_flags = IFF_TUN | IFF_NO_PI};
  packets.fd = must(open("/dev/net/tun", O_RDWR | O_CLOEXEC), "/dev/net/tun");
  must(ioctl(packets.fd, TUNSETIFF, &device), "create a TUN device");
  syncs.fd = intercept_syncs();
  pid_t child = must(fork(), "fork");
  if (child == 0) must(execvp(args[4], args + 4), args[4]);
  prctl(PR_SET_TIMERSLACK, 1);
  int exited = must(syscall(SYS_pidfd_open, child, 0), "pidfd_open");
  struct pollfd events[] = {{syncs.fd, POLLIN}, {packets.fd, POLLIN}, {exited, POLLIN}};
  while (events[2].revents == 0) {
    double sync_ms = release_due(&syncs, &totals[0]), packet_ms = release_due(&packets, &totals[1]);
    struct timespec timeout = {0, 1e6 * (sync_ms < packet_ms ? sync_ms : packet_ms)};
    must(ppoll(events, 3, &timeout, NULL), "ppoll");
    struct seccomp_notif call = {0};
    if (events[0].revents & POLLIN && ioctl(syncs.fd, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
      if (is_sync(&call)) hold(&syncs)->sync_id = call.id;
      else resume_call(call.id);
    }
    if (events[1].revents & POLLIN) {
      struct held *item = hold(&packets);
      item->size = must(read(packets.fd, item->packet, sizeof item->packet), "read a packet");
    }
  }
  int status;
  must(waitpid(child, &status, 0), "waitpid");
  return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}
