/* Writes to a file in the way that the first argument names, once the second one exists as a file.
 * Ends with 0 when Linux has said that the write is durable, and with 77 if it lacks that way. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/io_uring.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { BYTES = 4096, MISSING = 77 };
static _Alignas(BYTES) char block[BYTES] = "written";

static int by_aio(int file, int flags) {
    aio_context_t context = 0;
    struct iocb request = {.aio_fildes = file, .aio_lio_opcode = IOCB_CMD_PWRITE, .aio_buf = (size_t)block,
                           .aio_nbytes = BYTES, .aio_rw_flags = flags};
    struct iocb *all = &request;
    struct io_event done = {0};
    if (syscall(SYS_io_setup, 1, &context)) return MISSING;
    if (syscall(SYS_io_submit, context, 1, &all) != 1) return 1;
    while (syscall(SYS_io_getevents, context, 1, 1, &done, NULL) != 1) {}
    return done.res != BYTES;
}

static int by_uring(int file, int flags) {
    struct io_uring_params sizes = {0};
    int ring = syscall(SYS_io_uring_setup, 1, &sizes), rights = PROT_READ | PROT_WRITE;
    if (ring < 0) return MISSING;
    char *queues = mmap(NULL, BYTES, rights, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *request = mmap(NULL, sizeof *request, rights, MAP_SHARED, ring, IORING_OFF_SQES);
    *request = (struct io_uring_sqe){.opcode = IORING_OP_WRITE, .fd = file, .addr = (size_t)block, .len = BYTES,
                                     .rw_flags = flags};
    *(volatile unsigned *)(queues + sizes.sq_off.tail) = 1;
    if (syscall(SYS_io_uring_enter, ring, 1, 0, 0, NULL, 0) != 1) return 1;
    while (!*(volatile unsigned *)(queues + sizes.cq_off.tail))
        syscall(SYS_io_uring_enter, ring, 0, 1, IORING_ENTER_GETEVENTS, NULL, 0);
    return ((struct io_uring_cqe *)(queues + sizes.cq_off.cqes))->res != BYTES;
}

int main(int count, char **arguments) {
    if (count != 3) return 2;
    const char *way = arguments[1];
#define HAS(word) (strstr(way, word) != NULL)
    int flags = (HAS("O_DSYNC") ? O_DSYNC : 0) | (HAS("O_SYNC") ? O_SYNC : 0) | (HAS("O_DIRECT") ? O_DIRECT : 0);
    int file = open(way, O_RDWR | O_CREAT | flags, 0600), per_call = HAS("RWF_DSYNC") ? RWF_DSYNC : 0;
    if (file < 0 || ftruncate(file, BYTES) || fsync(file)) return 1;
    puts("waits");
    fflush(stdout);
    while (access(arguments[2], F_OK)) usleep(5000);
    if (HAS("aio")) return by_aio(file, per_call);
    if (HAS("uring")) return by_uring(file, per_call);
    if (HAS("mmap")) {
        char *mapped = mmap(NULL, BYTES, PROT_WRITE, MAP_SHARED, file, 0);
        return msync(memcpy(mapped, block, BYTES), BYTES, MS_SYNC) != 0;
    }
    if (pwritev2(file, &(struct iovec){block, BYTES}, 1, 0, per_call) != BYTES) return 1;
    if (!strcmp(way, "sync")) sync();
    return (HAS("fsync") && fsync(file)) || (HAS("fdatasync") && fdatasync(file)) || (HAS("syncfs") && syncfs(file));
}
