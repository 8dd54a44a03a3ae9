// A commit refuses each container that allocates outside the heap, and nothing else.
#include <cassert>
#include <cstring>
#include <deque>
#include <list>
#include <map>
#include <outlive.hpp>
#include <unordered_set>

// Its member is hidden from outlive_types.hpp.
struct Slot {
    ~Slot() {}
    alignas(16) char bytes[128];
};

static outlive::Heap *heap;
static Slot *slot;

static bool is_refused() try {
    heap->commit();
    return false;
} catch (const outlive::Error &error) {
    assert(error.code() == OUTLIVE_FOUND);
    heap->rollback();
    return true;
}

template <class T, class... Arguments> bool refuses(Arguments... arguments) {
    new (slot->bytes) T(arguments...);
    return is_refused();
}

template <class Plain, class Pmr> void check() {
    static const std::string text(1 << 18, 'x');
    for (int length : {20, 3000, std::is_same_v<Plain, std::vector<char>> ? 1 << 18 : 16}) {
        assert(refuses<Plain>(text.begin(), text.begin() + length));
        assert(refuses<Pmr>(text.begin(), text.begin() + length));
    }
    assert(refuses<Pmr>());
    Pmr *inside = new (slot->bytes) Pmr(heap->resource());
    *inside = Pmr(text.begin(), text.begin() + 100);
    assert(!is_refused());
    // Uninitialised bytes can hold what a destroyed container has left on the stack.
    {
        Plain gone(text.begin(), text.begin() + 700);
        std::memcpy(slot->bytes, static_cast<void *>(&gone), sizeof gone);
    }
    assert(!is_refused());
    std::memset(slot->bytes, 0, sizeof slot->bytes);
    heap->commit();
}

struct User {
    std::pmr::string mail;
};

struct Owning {
    std::unique_ptr<long> one;
    std::function<void()> call;
    std::vector<bool> bits;
};

int main() {
    auto owned = outlive::Heap::own(outlive::Session(), "outside", {.size = 1 << 20});
    heap = &owned;
    auto &users = heap->root<std::pmr::map<int, User>>("users");
    heap->commit();
    users[1].mail = "somebody.else@example.org";
    assert(is_refused() && users.empty());
    users[1].mail = "short";
    users.erase(1);
    assert(!is_refused());
    users.emplace(1, User{{"somebody.else@example.org", heap->resource()}});
    assert(!is_refused());
    // After a growth, the commit is a snapshot.
    assert(heap->resource()->allocate(1 << 20));
    users[2].mail = "somebody.else@example.org";
    assert(is_refused());

    slot = &heap->root<Slot>("slot");
    heap->commit();
    check<std::string, std::pmr::string>();
    check<std::vector<char>, std::pmr::vector<char>>();
    check<std::deque<char>, std::pmr::deque<char>>();
    check<std::list<char>, std::pmr::list<char>>();
    check<std::set<char>, std::pmr::set<char>>();
    check<std::unordered_set<char>, std::pmr::unordered_set<char>>();
    for (int value = 0; value < 64; value++) assert(refuses<std::vector<int>>(1 + value % 3, value));

    try {
        heap->root<Owning>("owning");
        return 1;
    } catch (const outlive::Error &error) {
        for (auto name : {"unique_ptr", "function", "vector<bool"}) assert(std::strstr(error.what(), name));
    }

    auto lenient = outlive::Heap::own(outlive::Session(), "lenient",
                                      {.size = 1 << 20, .flags = OUTLIVE_HEAP_NO_GUARD});
    lenient.root<std::string>("cache").resize(100, 'x');
    lenient.root<Owning>("owning");
    lenient.commit().wait();
}
