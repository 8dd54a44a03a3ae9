// One service ends by an exception, and another one finishes.
#include <outlive.hpp>

int main() {
    for (std::string name : {"failed", "finished"}) try {
        auto heap = outlive::Heap::own(outlive::Session(), name, {.size = 1 << 20, .owner = "a"});
        if (name == "failed") throw 1;
    } catch (int) {}
}
