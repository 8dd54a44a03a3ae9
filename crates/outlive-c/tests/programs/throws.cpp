// Asks again for a root whose constructor has thrown.
#include <outlive.hpp>

struct Answer {
    int value = 7;
    explicit Answer(bool fails) {
        if (fails) throw value;
        value = 42;
    }
};

int main() {
    auto heap = outlive::Heap::own(outlive::Session(), "throws", {.size = 1 << 20});
    try {
        heap.root<Answer>("answer", true);
    } catch (int) {
        std::printf("%d", heap.root<Answer>("answer", false).value);
    }
    heap.commit().wait();
}
