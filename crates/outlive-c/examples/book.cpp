// An order book of ordinary containers, which `outlive demo --program book` kills again and again.
// It derives each order from its number, so that the demo can check it against a model.
#include <algorithm>
#include <cinttypes>
#include <list>
#include <map>
#include <outlive.hpp>
#include <random>
#include <unordered_map>

using namespace outlive::literals;

class Book {
public:
    uint64_t orders = 0;

    void place_next() {
        uint64_t id = ++orders, dice = (id * id * 0x9e3779b97f4a7c15) >> 32;
        uint64_t side = dice % 2, amount = 1 + dice / 2 % 100;
        int64_t price = (side ? 1000 : -1050) + int64_t(dice / 200 % 200);
        auto &other = sides[1 - side];
        while (amount > 0 && !other.empty() && other.begin()->first + price <= 0) {
            Order &best = other.begin()->second.front();
            uint64_t part = std::min(amount, best.amount);
            amount -= part;
            best.amount -= part;
            traded += part;
            if (best.amount == 0) cancel(best.id);
        }
        if (amount > 0) {
            Queue &queue = sides[side][price];
            resting[id] = {side, price, queue.insert(queue.end(), {id, amount})};
        }
        cancel(id - lifetime);
    }

    // Follows every pointer.
    uint64_t digest() const {
        uint64_t sum = traded;
        for (auto &side : sides)
            for (auto &[price, queue] : side)
                for (auto &order : queue)
                    sum = sum * 31 + price + order.id * resting.at(order.id).order->amount;
        return sum;
    }

private:
    struct Order {
        uint64_t id, amount;
    };
    using Queue = std::pmr::list<Order>;
    struct Resting {
        uint64_t side;
        int64_t price;
        Queue::iterator order;
    };

    // An order expires after so many later ones.
    static constexpr uint64_t lifetime = 10000;

    void cancel(uint64_t id) {
        auto found = resting.find(id);
        if (found == resting.end()) return;
        auto [side, price, order] = found->second;
        resting.erase(found);
        sides[side][price].erase(order);
        if (sides[side][price].empty()) sides[side].erase(price);
    }

    uint64_t traded = 0;
    // Bids have negative prices, so both sides begin with their best.
    std::pmr::map<int64_t, Queue> sides[2];
    std::pmr::unordered_map<uint64_t, Resting> resting;

public:
    // With this list, a build whose Order or Resting has changed is refused.
    using outlive_members = std::tuple<uint64_t, uint64_t, decltype(sides), decltype(resting)>;
};

int main() try {
    std::setvbuf(stdout, nullptr, _IOLBF, 0);
    outlive::Heap heap(outlive::Session(), "book",
                       {.size = 16_MiB, .layout = 1, .owner = "book",
                        .roots = {outlive::expect<Book>("book")}});
    std::puts("\"standing_by\"");
    heap.own_within(OUTLIVE_FOREVER);

    Book &book = heap.root<Book>("book");
    heap.commit().wait();
    std::printf("{\"owns\": [%" PRIu64 ", %" PRIu64 "]}\n", book.orders, book.digest());
    for (std::random_device chance;;) {
        for (unsigned batch = 1 + chance() % 32; batch > 0; batch--) book.place_next();
        heap.commit().wait();
        std::printf("{\"acknowledged\": %" PRIu64 "}\n", book.orders);
    }
} catch (const outlive::Error &error) {
    std::fprintf(stderr, "book: %s\n", error.what());
    return error.code() == OUTLIVE_STOPPED ? 0 : error.code();
}
