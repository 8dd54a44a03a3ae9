// -DMORE adds a member, which takes the place of padding. The other macros change a root's type,
// add a root, or ask for one by a name that is known only at run time.
// With an argument, the program does not declare its roots.
#include <outlive.hpp>

#include <map>
#include <unordered_map>

#ifndef RATE
#define RATE float
#endif
#ifndef LIMIT
#define LIMIT float
#endif
#ifndef INDEX
#define INDEX map
#endif
#ifndef NAME
#define NAME "bank"
#endif

struct Account {
    long balance;
    int id;
#ifdef MORE
    int visits;
#endif
};
struct Bank {
    std::pmr::vector<Account> accounts;
};

int main(int count, char **) try {
    [[maybe_unused]] char buffer[64] = "bank";
    using outlive::expect;
    outlive::HeapOptions options = {
        .size = 1 << 20,
        .roots = {expect<Bank>(NAME), expect<std::pmr::vector<RATE>>("rates"),
                  expect<std::pmr::vector<LIMIT>>("limits"), expect<std::pmr::INDEX<int, int>>("index")}};
    if (count > 1) options.roots = {};
    auto heap = outlive::Heap::own(outlive::Session(), "bank", options);
    heap.root<Bank>(NAME).accounts.emplace_back();
    heap.root<std::pmr::vector<RATE>>("rates");
    heap.root<std::pmr::vector<LIMIT>>("limits");
    heap.root<std::pmr::INDEX<int, int>>("index");
#ifdef ADDED
    heap.root<std::pmr::vector<char>>("notes");
#endif
    heap.commit().wait();
} catch (const outlive::Error &error) {
    std::puts(error.what());
}
