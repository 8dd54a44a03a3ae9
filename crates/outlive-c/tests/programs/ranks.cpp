// Two ranks that are connected by a socket. Each mistake is made by rank 1 alone.
#include <cassert>
#include <cstring>
#include <outlive.hpp>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

static int rank, ends[2];

static int all_gather(void *, const void *own, void *all, size_t size) {
    char *places = static_cast<char *>(all);
    std::memcpy(places + rank * size, own, size);
    return send(ends[rank], own, size, 0) <= 0 || recv(ends[rank], places + !rank * size, size, 0) <= 0;
}

static int code_of(auto call) try {
    call();
    return 0;
} catch (const outlive::Error &error) {
    return error.code();
}

static void shards(outlive_peers peers) {
    assert(code_of([&] { outlive::Group(rank ? "other" : "s", peers); }) == OUTLIVE_USAGE);
    assert(code_of([&] { outlive::Group("s", peers, {.flags = rank * 64u}); }) == OUTLIVE_USAGE);
    outlive::Group group("s", peers);
    int saved = 10 + rank, loaded = 0;
    assert(code_of([&] { group.load({{&loaded, sizeof loaded}}); }) == OUTLIVE_USAGE);
    assert(code_of([&] { group.save(1, {{rank ? nullptr : &saved, sizeof saved}}); }) == OUTLIVE_USAGE);
    group.save(1, {{&saved, sizeof saved}});
    assert(code_of([&] { group.load({{&loaded, 2}}); }) == OUTLIVE_USAGE);
    assert(code_of([&] { outlive::HeapGroup("s", peers); }) == OUTLIVE_EXISTS);
    group.load({{&loaded, sizeof loaded}});
    assert(loaded == saved);
    group.read(!rank, 0, &loaded, group.size(!rank));
    assert(loaded == 11 - rank);
}

struct Careless {
    std::pmr::string text;
};

static void heaps(outlive_peers peers, uint64_t resumed) {
    outlive::HeapGroup group("h", peers, {.size = 1 << 20});
    auto &heap = group.heap();
    auto &steps = heap.root<std::pmr::vector<uint64_t>>("steps");
    auto &texts = heap.root<std::pmr::vector<Careless>>("texts");
    assert(group.step() == resumed && steps.size() == resumed && texts.empty());
    assert(code_of([&] { heap.commit(); }) == OUTLIVE_USAGE);
    for (uint64_t step = resumed + 1; step <= resumed + 3; step++) {
        steps.push_back(step);
        group.commit(step);
        assert(code_of([&] { outlive::HeapGroup("h", peers, {.layout = 1}); }) == OUTLIVE_USAGE);
    }
    steps.clear();
    if (rank) texts.emplace_back().text.resize(100);
    assert(code_of([&] { group.commit(99); }) == OUTLIVE_FOUND);
}

int main() {
    assert(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends) == 0);
    rank = fork() == 0;
    close(ends[!rank]);
    outlive_peers peers = {rank, 2, all_gather, nullptr};
    shards(peers);
    heaps(peers, 0);
    heaps(peers, 3);
    int status = 0;
    if (rank == 0) wait(&status);
    return status != 0;
}
