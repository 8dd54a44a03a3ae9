// Prints a heap with typed roots and a group of two heaps, and then adds three steps to each.
// -DRATE=double changes the type of a root.
#include <outlive.hpp>

#include <cstring>
#include <map>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#ifndef RATE
#define RATE float
#endif

struct Account {
    long balance;
    int id;
};

static int rank, ends[2];

static int all_gather(void *, const void *own, void *all, size_t size) {
    char *places = static_cast<char *>(all);
    std::memcpy(places + rank * size, own, size);
    return send(ends[rank], own, size, 0) <= 0 || recv(ends[rank], places + !rank * size, size, 0) <= 0;
}

static void bank() {
    auto heap = outlive::Heap::own(outlive::Session(), "bank", {.size = 1 << 20});
    auto &accounts = heap.root<std::pmr::vector<Account>>("accounts");
    auto &rates = heap.root<std::pmr::map<int, RATE>>("rates");
    for (auto [balance, id] : accounts) std::printf("account %d: %ld at %g\n", id, balance, rates.at(id));
    for (int added = 0; added < 3; added++) {
        int id = accounts.size() + 1;
        accounts.push_back({100 * id, id});
        rates[id] = id / 4.0;
        heap.commit().wait();
    }
}

static void ranks() {
    outlive::HeapGroup group("ranks", {rank, 2, all_gather, nullptr}, {.size = 1 << 20});
    auto &sum = group.heap().root<long>("sum");
    long resumed = group.step();
    std::printf("rank %d: %ld at step %ld\n", rank, sum, resumed);
    for (long step = resumed + 1; step <= resumed + 3; step++) {
        sum += step * (rank + 1);
        group.commit(step);
    }
}

int main() try {
    if (socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends) != 0) return 1;
    rank = fork() == 0;
    close(ends[!rank]);
    if (rank == 0) bank();
    ranks();
    int status = 0;
    if (rank == 0) wait(&status);
    return status != 0;
} catch (const outlive::Error &error) {
    std::puts(error.what());
    return 1;
}
