// -DMORE adds a member, which takes the place of padding. -DRATE changes an element's type.
#include <outlive.hpp>

#ifndef RATE
#define RATE float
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

int main() try {
    auto heap = outlive::Heap::own(outlive::Session(), "bank", {.size = 1 << 20});
    heap.root<Bank>("bank").accounts.emplace_back();
    heap.root<std::pmr::vector<RATE>>("rates");
    heap.commit().wait();
} catch (const outlive::Error &error) {
    std::puts(error.what());
}
