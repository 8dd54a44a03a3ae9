// With -DNEXT, the program leaves its earlier roots alone, and uses others that resemble them.
#include <outlive.hpp>

struct Totals {
    long sum;
#ifdef NEXT
    long count;
#endif
};

int main() {
    auto heap = outlive::Heap::own(outlive::Session(), "shop", {.size = 1 << 20});
#ifdef NEXT
    heap.root<double>("price") += 1;
    heap.root<std::pmr::vector<double>>(std::string("weights")).push_back(1);
    std::printf("%ld ", ++heap.root<Totals>("totals-2").sum);
#else
    heap.root<int>("count") += 1;
    heap.root<std::pmr::vector<int>>("ids").push_back(1);
    std::printf("%ld ", ++heap.root<Totals>("totals-1").sum);
#endif
    heap.commit().wait();
}
