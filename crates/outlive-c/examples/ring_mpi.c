/* Heat spreads along a ring, of which each MPI rank has a piece. `mpirun -n N ring_mpi NAME`
 * continues where the last job died, also with another N, and ends with the same result. */
#include <inttypes.h>
#include <outlive_mpi.h>
#include <stdio.h>
#include <string.h>

enum { CELLS = 60000, STEPS = 400, SAVE_EVERY = 5 };

/* A piece is in u[1] and the cells after it, between copies of its two neighbours. */
static double u[CELLS + 2], next[CELLS + 2];

static void must(int code) {
    if (code == 0) return;
    fprintf(stderr, "%s\n", outlive_error());
    MPI_Abort(MPI_COMM_WORLD, code);
}

static long first_cell(int rank, int ranks) { return (long)CELLS * rank / ranks; }

/* Reads the cells from `first` up to `end` out of the pieces of the job that saved them. */
static void resume(outlive_group *group, int saved_ranks, long first, long end) {
    for (int rank = 0; rank < saved_ranks; rank++) {
        long its_first = first_cell(rank, saved_ranks), its_end = first_cell(rank + 1, saved_ranks);
        long from = first > its_first ? first : its_first, to = end < its_end ? end : its_end;
        if (from >= to) continue;
        must(outlive_group_read(group, rank, (from - its_first) * sizeof *u, &u[1 + from - first],
                                (to - from) * sizeof *u));
    }
}

static void shift(const double *edge, int to, double *copy, int from) {
    MPI_Sendrecv(edge, 1, MPI_DOUBLE, to, 0, copy, 1, MPI_DOUBLE, from, 0, MPI_COMM_WORLD,
                 MPI_STATUS_IGNORE);
}

int main(int argc, char **argv) {
    MPI_Init(&argc, &argv);
    outlive_peers peers = outlive_mpi_peers(MPI_COMM_WORLD);
    int rank = peers.rank, ranks = peers.ranks;
    int left = (rank + ranks - 1) % ranks, right = (rank + 1) % ranks;
    long first = first_cell(rank, ranks), count = first_cell(rank + 1, ranks) - first;
    for (long at = 0; at < count; at++) u[1 + at] = (first + at) * (first + at) % 1009;

    outlive_group *group;
    outlive_group_info last;
    outlive_group_options options = {.struct_size = sizeof options, .flags = OUTLIVE_GROUP_RESHARDS};
    must(outlive_group_join(NULL, argv[1], peers, &options, &group));
    must(outlive_group_status(group, &last));
    resume(group, last.saved_ranks, first, first + count);

    for (uint64_t step = last.step + 1; step <= STEPS; step++) {
        shift(&u[1], left, &u[count + 1], right);
        shift(&u[count], right, &u[0], left);
        for (long at = 1; at <= count; at++) next[at] = (u[at - 1] + u[at] + u[at + 1]) / 3;
        memcpy(&u[1], &next[1], count * sizeof *u);
        if (step % SAVE_EVERY != 0) continue;
        must(outlive_group_save(group, step, &(struct iovec){&u[1], count * sizeof *u}, 1));
        if (rank == 0) printf("%" PRIu64 "\n", step);
        fflush(stdout);
    }

    uint64_t own = 0, parity, bits;
    for (long at = 1; at <= count; at++) {
        memcpy(&bits, &u[at], sizeof bits);
        own ^= bits * (2 * (first + at) + 1);
    }
    MPI_Reduce(&own, &parity, 1, MPI_UINT64_T, MPI_BXOR, 0, MPI_COMM_WORLD);
    if (rank == 0) printf("parity %016" PRIX64 "\n", parity);
    must(outlive_group_close(group));
    return MPI_Finalize();
}
