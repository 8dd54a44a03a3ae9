/* Connects Outlive's groups to MPI, for C and C++. It is compiled with the program, so liboutlive
 * works with every MPI and links none. */
#ifndef OUTLIVE_MPI_H
#define OUTLIVE_MPI_H

#include "outlive.h"

#include <mpi.h>

static inline int outlive_mpi_all_gather(void *user, const void *own, void *all, size_t size) {
    MPI_Comm ranks = MPI_Comm_f2c((MPI_Fint)(intptr_t)user);
    return MPI_Allgather(own, (int)size, MPI_BYTE, all, (int)size, MPI_BYTE, ranks);
}

/* For outlive_group_join. The group's collective calls are collectives of this communicator. */
static inline outlive_peers outlive_mpi_peers(MPI_Comm ranks) {
    /* Fortran's handle is an integer in every MPI, so it needs no storage. */
    outlive_peers peers = {0, 0, outlive_mpi_all_gather, (void *)(intptr_t)MPI_Comm_c2f(ranks)};
    MPI_Comm_rank(ranks, &peers.rank);
    MPI_Comm_size(ranks, &peers.ranks);
    return peers;
}

#endif
